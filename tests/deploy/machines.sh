# shellcheck shell=bash
# Sourced by the checks, which `run` starts within hosts/isolate.

# NUMBER COMMAND...: runs it as root on a host of hosts/boot.
on_machine() {
    # shellcheck disable=SC2029 # The words are quoted for the remote shell.
    ssh "root@10.91.0.$1" "$(printf '%q ' "${@:2}")"
}

# FILE: writes a stand-in for a release that refuses a config which the installed one accepts.
write_stricter_release() {
    cat > "$1" << SCRIPT
#!/bin/sh
[ "\$1" != --version ] || exec echo '$("$VLTAVA_BIN" --version)'
echo "a listener is open only by default" >&2
exit 2
SCRIPT
    chmod +x "$1"
}

# NUMBER: prints the process ID of its node.
node_pid() {
    on_machine "$1" systemctl show vltava --property MainPID --value
}
