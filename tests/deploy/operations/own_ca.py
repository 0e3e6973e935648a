"""A cluster with dedicated controllers, whose certificates come from a company's CA with an intermediate."""

import ssl
from pathlib import Path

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
    interrupt_and_repeat,
    is_activating,
    mount_dead_disk,
    on_host,
    query,
    refuse,
    restarting,
    run,
    run_stages,
    start_deploy,
    use_brokers,
    vltava,
)
from programs import equal, soon

NEW_KEY = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
LEAF = "-addext basicConstraints=CA:FALSE -addext extendedKeyUsage=serverAuth,clientAuth"


def certify(name: str, issuer: str | None = None, options: str = "") -> None:
    signer = f"-CA {issuer}.crt -CAkey {issuer}.key" if issuer else ""
    files = f"-keyout {name}.key -out {name}.crt"
    run(*f"openssl req -x509 {NEW_KEY} -subj /O=Example/CN={name} {files} {signer} {options}".split())


def issue(authority: str, folder: Path, name: str, options: str = "") -> None:
    certify(name, authority, f"{LEAF} {options}")
    parts = [f"{name}.key", f"{name}.crt", f"{authority}.crt"]
    (folder / f"{name}.pem").write_text("".join((WORK / part).read_text() for part in parts))


def issue_for_host(authority: str, folder: Path, host: int) -> None:
    issue(authority, folder, f"node-{address(host)}", f"-addext subjectAltName=IP:{address(host)}")


def create_authority(authority: str, folder: Path, hosts: list[int]) -> None:
    certify(f"{authority}-root")
    certify(authority, f"{authority}-root")
    folder.mkdir()
    (folder / "ca.pem").write_text((WORK / f"{authority}-root.crt").read_text())
    issue(authority, folder, "admin")
    for host in hosts:
        issue_for_host(authority, folder, host)


def install() -> None:
    boot(1, 2, 3, 4, 5)
    use_brokers(4)
    INVENTORY.write_text("".join(f"{host} {address(host)} voter\n" for host in [1, 2, 3]))
    append(f'4 {address(4)}\nlog.journal.file.bytes = "1MiB"\nprocess.roles = ["broker"]')
    append('[node 1, 2, 3]\nprocess.roles = ["controller"]')
    create_authority("first", SECURITY, [1, 2, 3])
    refuse(f"up --binary {BINARY}", f"lacks node-{address(4)}.pem")
    issue("first", SECURITY, f"node-{address(4)}", "-addext subjectAltName=DNS:wrong.example")
    refuse(f"up --binary {BINARY}", "would not start")
    issue_for_host("first", SECURITY, 4)
    interrupt_and_repeat(f"up --binary {BINARY}", lambda: is_activating(1))
    equal("the brokers", [broker["id"] for broker in query("brokers list")["brokers"]], [4])
    vltava("topics create greetings --replication-factor 1")
    vltava("produce greetings", "hello\n")


def add_a_broker_with_a_new_subject() -> None:
    append(f"5 {address(5)}")
    issue_for_host("first", SECURITY, 5)
    refuse(f"add 5 --binary {BINARY}", "`deploy/cluster restart 1 2 3 4`")
    with restarting(1, 2, 3, 4, 5):
        deploy("restart 1 2 3 4")
        deploy(f"add 5 --binary {BINARY}")


def check_the_new_certificate_instead_of_the_installed_one() -> None:
    name = f"node-{address(4)}"
    issue("first", SECURITY, name, "-addext subjectAltName=DNS:wrong.example")
    refuse("certificates 4", "would not start")
    host_file(4, f"/etc/vltava/{name}.pem").write_text((SECURITY / f"{name}.pem").read_text())
    issue_for_host("first", SECURITY, 4)
    with restarting():
        deploy("certificates 4")


def rotate() -> None:
    refuse("certificates --renew", "omit --renew")
    refuse("rotate-ca", "your own CA")
    create_authority("second", SECURITY / "next", [1, 2, 3, 4, 5])
    refuse("rotate-ca --finish", "does not trust the new CA yet")
    with restarting():
        deploy("rotate-ca")
        deploy("rotate-ca --finish")
    ssl.get_server_certificate((address(4), 9092), ca_certs=str(WORK / "second-root.crt"))


def exclude_a_second_operator() -> None:
    deploy("down 2")
    # It waits for as long as another voter is down.
    with start_deploy("restart 1") as first:
        soon("the first command has its lock", lambda: list(host_file(1, "/usr/local/lib").glob("vltava-staging.*")))
        deploy("check", "another deploy/cluster", code=1)
        first.kill()
    deploy("up")


def start_a_broker_whose_first_disk_is_dead() -> None:
    with appended(f"[node 5]\n{TWO_DISKS}"):
        deploy("down 5")
        on_host(5, "cd /var/lib; mv vltava old; mkdir vltava; mount -t tmpfs disk1 vltava; cp -a old/. vltava")
        deploy("up")
        deploy("down 5")
        mount_dead_disk(5, "/var/lib/vltava")
        deploy("up --timeout 30s", f"node 5 ({address(5)}) is started", code=1)
        equal("the failed directories", failed_directories(5), ["/var/lib/vltava/data"])
        on_host(5, "systemctl stop vltava; umount /var/lib/vltava")
        deploy("up")


def drop_a_disk_that_has_an_empty_partition() -> None:
    vltava("topics create empty --replication-factor 1")
    vltava("topics reassign empty --to 5")
    vltava("brokers move-replica 5 --topic empty --partition 0 --to /disk2/vltava")
    refuse("restart 5", "move-replica")
    vltava("brokers move-replica 5 --topic empty --partition 0 --to /var/lib/vltava/data")
    deploy("restart 5")
    equal("the directories", len(query("brokers describe 5")["log_dirs"]), 1)
    vltava("topics delete empty --now --yes")


def remove_a_lost_broker() -> None:
    vltava("topics reassign greetings --to 4")
    on_host(5, "systemctl disable --quiet --now vltava ssh")
    edit(f"5 {address(5)}", f"5 {address(5)} removed")
    deploy("remove 5", "was not stopped")
    deploy("status", "brokers: 1 of 1 healthy")


def start_over_with_a_generated_ca() -> None:
    """This is the manual's procedure for a lost CA."""
    SECURITY.rename(WORK / "lost")
    deploy("down")
    run(BINARY, "security", "init", "--hosts", address(1))
    deploy("up")
    equal("the record", vltava("consume greetings --from-beginning --to-end"), "hello")


run_stages(
    install,
    add_a_broker_with_a_new_subject,
    check_the_new_certificate_instead_of_the_installed_one,
    rotate,
    exclude_a_second_operator,
    start_a_broker_whose_first_disk_is_dead,
    drop_a_disk_that_has_an_empty_partition,
    remove_a_lost_broker,
    start_over_with_a_generated_ca,
)
print("1 passed, 0 failed")
