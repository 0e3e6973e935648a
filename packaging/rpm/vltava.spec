# packaging/rpm/build defines the macros that begin with vltava_.

# The package has the same binary as the tarball, so nothing may strip it.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
# Every release of RPM reads gzip.
%global _binary_payload w6.gzdio
# With SOURCE_DATE_EPOCH, the same files always give the same package.
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: vltava
Version: %{vltava_version}
Release: %{vltava_revision}
Summary: Replicated commit log for clients of Apache Kafka
License: Apache-2.0
%{?vltava_url:URL: %{vltava_url}}
Requires: ca-certificates
Requires(pre): /usr/sbin/useradd, /usr/sbin/groupadd
Requires(post): util-linux
# RPM 4.19 and later make a package depend on the owners of its files.
Provides: user(vltava), group(vltava)

%description
A replicated, partitioned commit log in one binary: Apache Kafka's job, without
a JVM. Clients of Apache Kafka work unmodified.

The package does not start the node: first write its config file,
/etc/vltava/node.toml.

%install
cp -a "%{_topdir}/files/." "%{buildroot}"
cd "%{buildroot}"
mv usr/share/zsh/vendor-completions usr/share/zsh/site-functions
# An installation without documentation must still have the notices.
mv usr/share/doc/vltava/third-party-licenses usr/share/licenses/vltava
ln -s ../../licenses/vltava/third-party-licenses usr/share/doc/vltava
mkdir -p var/lib/vltava

%pre
getent group vltava > /dev/null || groupadd --system vltava
getent passwd vltava > /dev/null || useradd --system --gid vltava --home-dir /var/lib/vltava --shell /sbin/nologin vltava

%post
# A removal keeps the data but renames the config. With the default config, that node would advertise a loopback address.
if [ "$1" = 1 ] && [ -f /etc/vltava/node.toml.rpmsave ]; then
    echo "vltava: the earlier config is in /etc/vltava/node.toml.rpmsave. Rename it to node.toml before you start the node." >&2
fi
if [ -f /etc/systemd/system/vltava.service ]; then
    echo "vltava: /etc/systemd/system/vltava.service is used instead of the package's unit. If deploy/install.sh has" >&2
    echo "vltava: written it, delete it and /usr/local/bin/vltava." >&2
fi
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload
# RPM runs no script that has the new binary before it replaces the old one.
if [ "$1" != 1 ] && ! runuser -u vltava -- /usr/bin/vltava server --config /etc/vltava/node.toml --check; then
    echo "vltava: DO NOT RESTART THE NODE, because this release refuses its config. Correct the file until this succeeds:" >&2
    echo "vltava:   runuser -u vltava -- vltava server --config /etc/vltava/node.toml --check" >&2
elif systemctl --quiet is-active vltava.service; then
    # When all nodes are upgraded at once, none may restart by itself.
    echo "vltava: the node still runs the old release. Restart one node after the other:"
    echo "vltava:   systemctl restart vltava && vltava cluster health --wait"
elif [ "$1" = 1 ]; then
    echo "vltava: edit /etc/vltava/node.toml, then start the node: systemctl enable --now vltava"
fi

%preun
# The argument is the number of versions that remain, so an upgrade lets the node run.
[ "$1" = 0 ] || exit 0
if [ -d /run/systemd/system ]; then systemctl stop vltava.service; fi
if command -v systemctl > /dev/null; then systemctl --quiet disable vltava.service; fi

%postun
if [ -d /run/systemd/system ]; then systemctl daemon-reload; fi

%files
/usr/bin/vltava
/usr/lib/systemd/system/vltava.service
/usr/share/bash-completion/completions/vltava
/usr/share/fish/vendor_completions.d/vltava.fish
/usr/share/zsh/site-functions/_vltava
/usr/share/doc/vltava
%license /usr/share/licenses/vltava
%dir /etc/vltava
%config(noreplace) %attr(0640, root, vltava) /etc/vltava/node.toml
%dir %attr(0750, vltava, vltava) /var/lib/vltava
