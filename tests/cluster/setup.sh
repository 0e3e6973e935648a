# Sourced by a Bash script that tests one cluster. Changes to a temporary directory, which is removed when the script exits, and
# creates the cluster there. A failure prints the end of every *.log file.
VLTAVA_CLUSTER_BIN=$("$(dirname "${BASH_SOURCE[0]}")/binary")
work=$(mktemp -d)
cd "$work"
export VLTAVA_HOME=$work/home VLTAVA_SERVER

cluster() { "$VLTAVA_CLUSTER_BIN" --dir "$work" "$@"; }

fail() {
    echo "${0##*/}: $*"
    exit 1
}

eventually() { # COMMAND...
    local deadline=$((SECONDS + 120))
    until "$@" > command.log 2>&1; do
        [ $SECONDS -lt $deadline ] || fail "'$*' never succeeded"
        sleep 0.2
    done
}

trap '[ $? = 0 ] || tail -n 8 ./*.log; set +e; kill %% 2> /dev/null; cluster down; rm -rf "$work"' EXIT
cluster up
