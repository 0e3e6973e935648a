#!/usr/bin/env bash
# Installs Vltava on a machine with systemd: binary, user, directories, config, unit. See --help.
set -euo pipefail

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)

loopback='(localhost|127(\.[0-9]+){3}|\[::1\])'

binary=
config=
node_id=
host=
voters=
rack=
security=
insecure=no
generates_certificates=no
data_dir=/var/lib/vltava
user=vltava
start=no
dry_run=no

usage() {
    cat <<'HELP'
Installs Vltava on this machine: the binary in /usr/local/bin, a user, /etc/vltava/node.toml, the data directory and
the systemd unit vltava.service. Run it as root; run it again to upgrade the binary and the unit.

Usage: deploy/install.sh [OPTIONS]

What to install:
  --binary FILE       the vltava binary (default: the tarball's, else target/release/vltava, else ./vltava)

The config, one of:
  --config FILE       install this config file
  --node-id N --host HOST --voters ID@HOST:PORT,...
                      write one: a controller and broker that listens on ports 9092 (Kafka clients), 7092 (gRPC
                      clients, brokers), 7093 (controllers) and 8092 (health, metrics), and is reached by others as HOST
  An existing /etc/vltava/node.toml is kept when neither is given, and never overwritten.

Security of a new node, unless it listens only on loopback, as it does with --host localhost:
  --security DIR      install the certificates of `vltava security init`, and require TLS, authentication and ACLs.
                      A node that is its own only voter generates them in /etc/vltava/security by default.
  --insecure          give full access to everybody who reaches the node. A --config without authentication needs this too.

Options:
  --rack NAME         where the node stands, for the config that is written
  --data-dir DIR      where data is kept (default: /var/lib/vltava)
  --user NAME         the user that runs it (default: vltava)
  --start             enable and start the service (after an upgrade: restart it)
  --dry-run           say what would be done, do nothing
  -h, --help          this text

Examples:
  sudo deploy/install.sh --node-id 1 --host 10.0.0.1 --voters 1@10.0.0.1:7093 --start
  sudo deploy/install.sh --node-id 1 --host 10.0.0.1 \
      --voters 1@10.0.0.1:7093,2@10.0.0.2:7093,3@10.0.0.3:7093 --rack a --security vltava-security --start
  sudo deploy/install.sh --config my-node.toml
  sudo deploy/install.sh --binary ./vltava --start      upgrade this node

An upgrade keeps the node's security as it is, and stops if the new binary refuses the config.
HELP
}

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

wrong_usage() {
    echo "install.sh: $* (--help shows all options)" >&2
    exit 2
}

# Runs a command, or says what it would be.
run() {
    if [ "$dry_run" = yes ]; then
        echo "would run: $*"
    else
        "$@"
    fi
}

parse() {
    while [ $# -gt 0 ]; do
        case $1 in
            -h | --help)
                usage
                exit 0
                ;;
            --start) start=yes ;;
            --insecure) insecure=yes ;;
            --dry-run) dry_run=yes ;;
            --binary | --config | --node-id | --host | --voters | --rack | --security | --data-dir | --user)
                [ $# -ge 2 ] || wrong_usage "$1 needs a value"
                case $1 in
                    --binary) binary=$2 ;;
                    --config) config=$2 ;;
                    --node-id) node_id=$2 ;;
                    --host) host=$2 ;;
                    --voters) voters=$2 ;;
                    --rack) rack=$2 ;;
                    --security) security=$2 ;;
                    --data-dir) data_dir=$2 ;;
                    --user) user=$2 ;;
                esac
                shift
                ;;
            *) wrong_usage "unknown option $1" ;;
        esac
        shift
    done
}

check_flags() {
    if [ -n "$config" ] && [ -n "$node_id$host$voters$rack$security" ]; then
        wrong_usage "--config excludes --node-id, --host, --voters, --rack and --security"
    fi
    if [ -n "$node_id$host$voters" ]; then
        [ -n "$node_id" ] && [ -n "$host" ] && [ -n "$voters" ] || wrong_usage "--node-id, --host and --voters go together"
        [[ $node_id =~ ^[0-9]+$ ]] || wrong_usage "--node-id $node_id is not a number"
        [[ $host =~ ^[A-Za-z0-9._-]+$ ]] || wrong_usage "--host $host is not a host name or IPv4 address"
        [[ $voters =~ ^[0-9]+@[^,@[:space:]\"]+:[0-9]+(,[0-9]+@[^,@[:space:]\"]+:[0-9]+)*$ ]] \
            || wrong_usage "--voters $voters is not of the form ID@HOST:PORT,ID@HOST:PORT"
    fi
    node_name=node-${host,,}
    if [ -n "$security" ]; then
        [ "$insecure" = no ] || wrong_usage "--security excludes --insecure"
        [ -n "$node_id" ] || wrong_usage "--security goes with --node-id, --host and --voters"
        for file in ca.pem "$node_name.pem" "$node_name.toml"; do
            [ -f "$security/$file" ] \
                || wrong_usage "$security has no $file: 'vltava security init --hosts $host --dir $security' makes it"
        done
    fi
    [[ $rack =~ ^[A-Za-z0-9._-]*$ ]] || wrong_usage "--rack $rack may have letters, digits, '.', '_' and '-'"
    [[ $data_dir =~ ^/[A-Za-z0-9._/-]*$ ]] || wrong_usage "--data-dir $data_dir is not an absolute path without blanks"
    [[ $user =~ ^[a-z_][a-z0-9_-]*$ ]] || wrong_usage "--user $user is not a user name"
    [ -z "$config" ] || [ -f "$config" ] || wrong_usage "--config $config does not exist"
}

find_binary() {
    if [ -z "$binary" ]; then
        for candidate in "$here/../vltava" "$here/../target/release/vltava" ./vltava; do
            if [ -f "$candidate" ] && [ -x "$candidate" ]; then
                binary=$candidate
                break
            fi
        done
    fi
    [ -n "$binary" ] || fail "no vltava binary found: run 'cargo build --release -p vltava-cli', or name one with --binary"
    [ -x "$binary" ] || fail "$binary is not an executable file"
    "$binary" --version > /dev/null 2>&1 || fail "$binary does not run on this machine ('$binary --version' failed)"
}

check_machine() {
    [ "$(uname -s)" = Linux ] || fail "this script is for Linux"
    for tool in install useradd getent runuser systemctl; do
        command -v "$tool" > /dev/null || [ "$dry_run" = yes ] || fail "'$tool' is missing on this machine"
    done
    if [ "$dry_run" = no ]; then
        [ "$(id -u)" -eq 0 ] || fail "run it as root (sudo), or with --dry-run"
        [ -d /run/systemd/system ] || fail "this machine is not run by systemd"
    fi
    if [ ! -e /etc/vltava/node.toml ] && [ -z "$config$node_id" ]; then
        wrong_usage "there is no /etc/vltava/node.toml yet: give --config, or --node-id, --host and --voters"
    fi
    if [ -e /etc/vltava/node.toml ] && [ -n "$config$node_id" ]; then
        fail "/etc/vltava/node.toml exists and is not overwritten: edit it, or move it away"
    fi
}

# Whether a config file has a listener beyond loopback, and none that authenticates. If one does, the node itself refuses
# the others unless they are open by choice.
is_open() {
    local settings
    local exposed
    settings=$(sed -E 's/(^|[[:space:]])#.*//' "$1" | tr -d "\"' \t")
    exposed=$(awk '/=/ { is_listeners = /^listeners=/ } is_listeners' <<< "$settings" | grep -oE '://[^,]*' | grep -viE "^://$loopback:")
    [ -n "$exposed" ] && ! grep -qiE 'SASL_(SSL|PLAINTEXT)|client\.auth=required' <<< "$settings"
}

# The arguments are the script's own, for the remedies.
choose_security() {
    local command
    local hosts
    command=sudo$(printf ' %q' "$0" "$@" | sed 's/\\,/,/g')
    [ "$insecure" = no ] && [ -z "$security" ] || return 0
    if [ -n "$config" ] && is_open "$config"; then
        fail "$config listens on more than loopback without authentication, so anybody on the network would have full access.
To secure it, follow the steps that this prints:
    $binary security init --hosts HOST,HOST,...
To install it as it is:
    $command --insecure"
    fi
    [ -n "$node_id" ] && [[ ! ${host,,} =~ ^$loopback$ ]] || return 0
    # Existing data and other voters belong to a cluster that may be open, or have a CA already.
    if [[ $voters =~ ^$node_id@[^,]*$ ]] && [ ! -e "$data_dir/data" ]; then
        generates_certificates=yes
        return
    fi
    hosts=$(sed -E 's/[0-9]+@([^,]*):[0-9]+/\1/g' <<< "$voters,$host" | tr , '\n' | sort -u | paste -sd ,)
    fail "a node with other voters or with existing data needs its cluster's certificates, or --insecure.
To secure it, run this on one machine. For a cluster that is secured already, add --dir with the directory of its CA.
    $binary security init --hosts $hosts
Copy ca.pem, $node_name.pem and $node_name.toml from there to vltava-security/ on this machine, and run:
    $command --security vltava-security
To join an open cluster, or to give full access to anybody on the network:
    $command --insecure"
}

# A package uses the same config file, data directory and name of the unit.
warn_about_package() {
    if [ -e /usr/lib/systemd/system/vltava.service ]; then
        echo "install.sh: warning: the package vltava is installed. This script overrides its unit and binary, so upgrading the package" \
            "will have no effect. To return to the package, delete /etc/systemd/system/vltava.service and /usr/local/bin/vltava." >&2
    elif [ "$(dpkg-query --show --showformat '${db:Status-Status}' vltava 2> /dev/null)" = config-files ]; then
        echo "install.sh: warning: the Debian package vltava was removed, but still owns /etc/vltava/node.toml. Purging it deletes" \
            "that file, and the package of release 0.5.0 or earlier also deletes /var/lib/vltava." >&2
    fi
}

written_config() {
    local list=
    local voter
    local voter_list
    local bound=0.0.0.0
    [[ ! ${host,,} =~ ^$loopback$ ]] || bound=$host
    IFS=, read -r -a voter_list <<< "$voters"
    for voter in "${voter_list[@]}"; do
        list+=${list:+, }"\"$voter\""
    done
    cat <<CONFIG
# Written by install.sh. docs/reference/configuration.md explains every property.
node.id = $node_id
process.roles = ["controller", "broker"]
log.dirs = ["$data_dir/data"]
controller.quorum.voters = [$list]
listeners = ["KAFKA://$bound:9092", "GRPC://$bound:7092", "CONTROLLER://$bound:7093", "HTTP://$bound:8092"]
advertised.listeners = ["KAFKA://$host:9092", "GRPC://$host:7092", "CONTROLLER://$host:7093"]
# For the console at port 8092 (docs/operating/console.md):
# console.enable = true
CONFIG
    if [ -n "$rack" ]; then
        echo "broker.rack = \"$rack\""
    fi
    if [ -n "$security" ]; then
        grep -v '^#' "$security/$node_name.toml"
    fi
}

install_config() {
    local source=$config
    local written=
    local certificates=()
    if [ -n "$node_id" ]; then
        written=$(mktemp -d)
        source=$written/node.toml
        if [ "$generates_certificates" = yes ]; then
            security=/etc/vltava/security
            run install -d -m 0700 $security
            [ "$dry_run" = no ] || security=$written/security
            "$binary" security init --hosts "$host+localhost+127.0.0.1" --dir "$security" > /dev/null
        fi
        written_config > "$source"
        if [ -n "$security" ]; then
            certificates=(ca.pem "$node_name.pem")
            # Beside the config file, as they will be.
            (cd "$security" && cp "${certificates[@]}" "$written")
        fi
    fi
    if [ -n "$source" ]; then
        # Relative directories would be relative to the temporary file here: only the syntax and the values count.
        "$binary" server --config "$source" --check > /dev/null || fail "the config is not in order; nothing was installed"
        if [ "$dry_run" = yes ]; then
            echo "would write /etc/vltava/node.toml:"
            sed 's/^/    /' "$source"
        fi
        run install -D -m 0640 -o root -g "$user" "$source" /etc/vltava/node.toml
        for file in ${certificates[@]+"${certificates[@]}"}; do
            run install -m 0640 -o root -g "$user" "$written/$file" "/etc/vltava/$file"
        done
    fi
    if [ -n "$written" ]; then
        rm -rf "$written"
    fi
}

# The node's user checks the config with a copy, because it may be unable to read the original binary.
install_binary() {
    local staged=/usr/local/bin/vltava.new
    local check=(runuser -u "$user" -- "$staged")
    run install -D -m 0755 "$binary" $staged
    [ "$dry_run" = no ] || check=("$binary")
    if [ -r /etc/vltava/node.toml ] && ! "${check[@]}" server --config /etc/vltava/node.toml --check; then
        run rm $staged
        fail "the new binary refuses /etc/vltava/node.toml, so it was not installed: correct the file, and repeat the command"
    fi
    # A running node keeps the file that it was started with.
    run mv $staged /usr/local/bin/vltava
}

install_unit() {
    local unit
    unit=$(mktemp)
    sed -e "s|^User=.*|User=$user|" -e "s|^Group=.*|Group=$user|" -e "s|/var/lib/vltava|$data_dir|g" \
        "$here/systemd/vltava.service" > "$unit"
    if [ "$data_dir" != /var/lib/vltava ]; then
        # systemd makes and owns directories under /var/lib only.
        sed -i -e '/^StateDirectory/d' "$unit"
    fi
    run install -D -m 0644 "$unit" /etc/systemd/system/vltava.service
    rm -f "$unit"
    if [ -f "$here/../docs/reference/configuration.md" ]; then
        run install -D -m 0644 "$here/../docs/reference/configuration.md" /usr/local/share/doc/vltava/configuration.md
    fi
    record_mount
    run systemctl daemon-reload
}

# Keeps the node from starting on an empty mount point. The record is a variable, because earlier releases ignore an
# unknown one, and it stays as it is while nothing is mounted.
record_mount() {
    local point
    local record
    point=$(realpath -m "$data_dir")
    until [ "$point" = / ] || { [ -d "$point" ] && [ "$(stat -L -c %d "$point")" != "$(stat -L -c %d "$point/..")" ]; }; do
        point=$(dirname "$point")
    done
    [ "$point" != / ] || return 0
    record=$(mktemp)
    printf '[Service]\nEnvironment="KAFKA_MOUNT_POINTS=%s"\n' "$point" > "$record"
    run install -D -m 0644 "$record" /etc/systemd/system/vltava.service.d/mounts.conf
    rm -f "$record"
}

main() {
    parse "$@"
    check_flags
    check_machine
    warn_about_package
    find_binary
    choose_security "$@"
    if ! getent passwd "$user" > /dev/null; then
        run useradd --system --user-group --home-dir "$data_dir" --no-create-home --shell /usr/sbin/nologin "$user"
    fi
    run install -d -m 0750 -o "$user" -g "$user" "$data_dir"
    run install -d -m 0755 /etc/vltava
    install_config
    install_binary
    install_unit
    if [ "$start" = yes ]; then
        run systemctl enable vltava.service
        run systemctl restart vltava.service
    fi
    if [ "$dry_run" = yes ]; then
        echo "Nothing was changed."
        return
    fi
    echo "Installed $(/usr/local/bin/vltava --version). Next:"
    if [ "$start" = no ]; then
        echo "  systemctl enable --now vltava"
    fi
    echo "  systemctl status vltava"
    echo "  journalctl -u vltava -f"
    echo "  vltava${host:+ --server $host:7092}${security:+ --command-config $security/admin.properties} cluster health --wait"
    if [ "$generates_certificates" = yes ]; then
        echo "The node requires TLS and authentication. $security, which only root can read, has the administrator's"
        echo "credentials, the CA and templates for clients. Create their users with 'vltava users create' and 'vltava acls add'."
    fi
}

main "$@"
