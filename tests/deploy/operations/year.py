"""An operator's year under load, on a cluster that release 0.6.0 has installed. Each command is interrupted once."""

import shutil
import ssl
import subprocess

from deployment import (
    BINARY,
    INVENTORY,
    SECURITY,
    TWO_DISKS,
    WORK,
    address,
    append,
    appended,
    boot,
    deploy,
    edit,
    failed_directories,
    host_file,
    interrupt,
    interrupt_and_repeat,
    is_activating,
    mount_dead_disk,
    on_host,
    query,
    refuse,
    restarting,
    run,
    run_stages,
    use_brokers,
    vltava,
    will_change,
)
from programs import ROOT, equal, soon
from traffic import create_user, traffic

OLD_BINARY = run(ROOT / "tests/upgrades/binary", "0.6.0")
OLD_COMMIT = dict(map(str.split, (ROOT / "tests/upgrades/versions").read_text().splitlines()))["0.6.0"]


def served_certificate(host: int) -> str:
    return ssl.get_server_certificate((address(host), 9092))


def keystore(host: int) -> str:
    return f"node-{address(host)}.pem"


def voter_addresses() -> list[str]:
    return sorted(voter["address"].removesuffix(":7093") for voter in query("quorum describe")["voters"])


def install_with_the_released_script() -> None:
    boot(1, 2, 3)
    use_brokers(1, 2)
    INVENTORY.write_text("".join(f"{host} {address(host)} voter\n" for host in [1, 2, 3]))
    append('log.journal.file.bytes = "1MiB"\noffsets.topic.num.partitions = 3')
    run("git", "-C", ROOT, "archive", "--output", WORK / "old.tar", OLD_COMMIT, "deploy")
    run("tar", "-xf", "old.tar")
    run(WORK / "deploy/cluster", "up", "--binary", OLD_BINARY)
    create_user()
    assert "node.toml" not in deploy("check"), "the same inventory gives another config"


def repair_a_node_with_a_foreign_ca() -> None:
    colleague = WORK / "colleague"
    colleague.mkdir()
    shutil.copy(INVENTORY, colleague)
    refuse("restart --inventory colleague/cluster.conf", "the cluster has a CA")
    foreign = colleague / SECURITY.name
    assert not foreign.exists(), "a second CA was created"

    # The released script left a node in this state.
    run(BINARY, "security", "init", "--hosts", address(3), "--dir", foreign)
    for name in ["ca.pem", keystore(3)]:
        shutil.copyfile(foreign / name, host_file(3, f"/etc/vltava/{name}"))
    soon("node 3 serves the foreign certificate", lambda: served_certificate(3) in (foreign / keystore(3)).read_text())
    refuse("restart --inventory colleague/cluster.conf", "does not match the CAs")
    restarts = [line.split()[1] for line in deploy("restart").splitlines() if line.endswith("is restarted")]
    equal("the first node to restart", restarts[0], "3")


def add_a_disk() -> None:
    append(f"[node 1, 2]\n{TWO_DISKS}")
    for host in [1, 2]:
        on_host(host, "mkdir /disk2; echo 'disk2 /disk2 tmpfs nofail,mode=755' >> /etc/fstab")
    on_host(1, "systemctl daemon-reload; mount /disk2")
    refuse("restart", "nothing is mounted at /disk2")
    on_host(2, "systemctl daemon-reload; mount /disk2")
    refuse("check", f"+ {TWO_DISKS}", code=0)
    with restarting(1, 2, 3):
        interrupt_and_repeat("restart", lambda: is_activating(2))
    for node in [1, 2]:
        equal("the failures", [it["failed"] for it in query(f"brokers describe {node}")["log_dirs"]], [False, False])


def add_a_node() -> None:
    append(f"4 {address(4)}")
    refuse(f"add 4 --binary {OLD_BINARY}", "cannot be reached")
    boot(4)
    # This is the beginning of an executable for ARM.
    (WORK / "arm").write_bytes(b"\x7fELF\2\1\1".ljust(16, b"\0") + b"\2\0\xb7\0")
    refuse("add 4 --binary arm", "does not run there")
    with restarting(4):
        interrupt_and_repeat(f"add 4 --binary {OLD_BINARY}", lambda: is_activating(4))
    assert query("brokers describe 4")["replicas"] > 0, "the new node has no replicas"


def remove_a_voter() -> None:
    refuse("remove 3", "add the word 'removed'", code=2)
    edit(f"{address(3)} voter", f"{address(3)} voter removed")
    refuse("remove 3", "2 voters would remain")
    edit(address(4), f"{address(4)} voter")
    interrupt_and_repeat(
        "remove 3", lambda: all(it["cordoned"] for it in query("brokers list")["brokers"] if it["id"] == 3)
    )
    equal("the voters", voter_addresses(), [address(host) for host in [1, 2, 4]])
    equal("the observers", query("quorum describe")["observers"], [])
    equal("the brokers", [broker["id"] for broker in query("brokers list")["brokers"]], [1, 2, 4])
    on_host(3, "test -e /var/lib/vltava/data/vltava.meta; ! systemctl is-active vltava")
    edit(f"3 {address(3)} voter removed\n", "")
    with appended(f"7 {address(3)}"):
        refuse("up", "belongs to node 3")


def renew_certificates() -> None:
    before = {host: served_certificate(host) for host in [1, 2, 4]}
    with restarting():
        interrupt_and_repeat("certificates --renew", will_change(host_file(1, f"/etc/vltava/{keystore(1)}")))
        for host, old in before.items():
            assert old != served_certificate(host) in (SECURITY / keystore(host)).read_text(), f"host {host}"


def upgrade() -> None:
    broken = WORK / "broken"
    broken.write_text('#!/bin/sh\ncase "$*" in --version | *--check) echo vltava 9.0.0 ;; *) exit 1 ;; esac\n')
    deploy(f"upgrade 1 --binary {broken}", "It runs again", code=1)
    run("cmp", OLD_BINARY, host_file(1, "/usr/local/bin/vltava"))
    with restarting(1, 2, 4):
        interrupt_and_repeat(f"upgrade --binary {BINARY}", lambda: is_activating(2))
    vltava("upgrade finalize")
    refuse(f"upgrade --binary {OLD_BINARY}", "cannot join a cluster at feature level")


def begin_the_rotation() -> None:
    shutil.copytree(SECURITY, WORK / "retired")
    refuse("rotate-ca --finish", "no rotation is in progress")
    with restarting():
        interrupt_and_repeat("rotate-ca", will_change(host_file(1, "/etc/vltava/ca.pem")))


def finish_the_rotation() -> None:
    # This client trusts both CAs, so only its own certificate can be the reason for a failure.
    shutil.copy(SECURITY / "ca.pem", WORK / "retired")
    old_client = [BINARY, "--command-config", f"{WORK}/retired/admin.properties", "--timeout", "10s", "topics", "list"]
    run(*old_client)
    with restarting():
        interrupt("rotate-ca --finish", will_change(host_file(1, f"/etc/vltava/{keystore(1)}")))
        interrupt_and_repeat("rotate-ca --finish", will_change(host_file(1, "/etc/vltava/ca.pem")))
        assert subprocess.run(old_client).returncode != 0, "the old CA is still trusted"
    with appended("security = retired"):
        refuse("certificates", "does not match the CAs")
    equal("the nodes that are up to date", deploy("check").count("is up to date"), 3)


def push_bad_configs() -> None:
    for lines, expected in [
        ("[node 4]\nlog.retention.sm = 5", "log.retention.ms"),
        ("security = none", "without TLS"),
        ('[node 4]\nlog.dirs = ["/disk2/vltava"]', "would lose its metadata"),
        ('[node 4]\nlisteners = ["GRPC://:22"]', "listens on port 22"),
    ]:
        with appended(lines):
            refuse("restart", expected)

    # Only a start reveals these two: the node may not bind a low port, and /usr is read-only for it.
    config = host_file(1, "/etc/vltava/node.toml")
    before = config.read_text()
    with appended('[node 1]\nlisteners = ["KAFKA://:92", "GRPC://:7092", "CONTROLLER://:7093"]'):
        interrupt("restart", will_change(config))
        deploy("restart", "It runs again", code=1)
    equal("the restored config", config.read_text(), before)
    with appended("[node 1]\n" + TWO_DISKS.replace("]", ', "/usr/data"]')):
        deploy("restart", "It runs again", code=1)
    equal("the restored config", config.read_text(), before)
    vltava("cluster health --wait")


def replace_a_voter() -> None:
    boot(5)
    edit(address(4), address(5))
    refuse(f"replace 4 --binary {BINARY}", "a broker with this ID is active")
    on_host(4, "systemctl disable --quiet --now vltava")
    refuse("restart 1 --timeout 3s", "may stop")
    # The command must move the vote by itself.
    vltava("configs alter --cluster --add-config self.healing.mode=off")
    interrupt_and_repeat(f"replace 4 --binary {BINARY}", lambda: is_activating(5))
    equal("the voters", voter_addresses(), [address(host) for host in [1, 2, 5]])
    vltava("configs alter --cluster --delete-config self.healing.mode")


def restart_with_a_dead_disk() -> None:
    deploy("down 2")
    on_host(2, "umount /disk2")
    mount_dead_disk(2, "/disk2")
    deploy("up --timeout 30s", f"node 2 ({address(2)}) is started", code=1)
    equal("the failed directories", failed_directories(2), ["/disk2/vltava"])
    on_host(2, "grep -q /disk2 /etc/systemd/system/vltava.service.d/mounts.conf; umount /disk2; mount /disk2")
    deploy("restart 2")
    equal("the failed directories", failed_directories(2), [])


run_stages(install_with_the_released_script, repair_a_node_with_a_foreign_ca)
with traffic(SECURITY / "admin.pem"):
    run_stages(add_a_disk, add_a_node, remove_a_voter, renew_certificates, upgrade, begin_the_rotation)
# The clients are updated here, as `rotate-ca` has asked.
with traffic(SECURITY / "next/admin.pem"):
    run_stages(finish_the_rotation, push_bad_configs, replace_a_voter, restart_with_a_dead_disk)
print("1 passed, 0 failed")
