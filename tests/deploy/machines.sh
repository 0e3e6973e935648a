# shellcheck shell=bash
# Sourced by the checks, which `run` starts within hosts/isolate.

# NUMBER COMMAND...: runs it as root on a host of hosts/boot.
on_machine() {
    # shellcheck disable=SC2029 # The words are quoted for the remote shell.
    ssh "root@10.91.0.$1" "$(printf '%q ' "${@:2}")"
}

# NUMBER: prints the process ID of its node.
node_pid() {
    on_machine "$1" systemctl show vltava --property MainPID --value
}
