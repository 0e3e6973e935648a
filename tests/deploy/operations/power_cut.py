"""Three emulated VMs run a secured cluster from the Debian package, and lose their power together during writes."""

import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from itertools import count
from pathlib import Path

import volatile_disk
from confluent_kafka import KafkaError, Message, Producer
from deployment import BINARY, PATIENCE, SECURITY, WORK, address, on_host, run, run_stages, use_brokers, vltava
from programs import ROOT, equal, soon
from traffic import create_user, kafka_config

HOSTS = [1, 2, 3]
RECORDS_PER_BOOT = 1000
[KERNEL] = Path(run(ROOT / "tests/deploy/hosts/kernel")).glob("boot/vmlinuz-*")

numbers = count()
acknowledged: set[str] = set()


def open_disk_socket(host: int) -> socket.socket:
    path = WORK / f"hosts/{host}/nbd"
    path.unlink(missing_ok=True)
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(str(path))
    listener.listen()
    listener.settimeout(PATIENCE)
    return listener


def start_emulator(host: int) -> subprocess.Popen[bytes]:
    # The kernel has NVMe and ext4 built in, and so needs no initial RAM disk.
    command = f"""
        qemu-system-x86_64 -accel tcg -cpu qemu64 -m 1024 -nodefaults -display none -serial file:host-{host}.log
        -kernel {KERNEL} -device virtio-rng-pci
        -drive file=hosts/{host}/root.img,format=raw,if=none,id=root -device nvme,drive=root,serial=root
        -drive file=nbd:unix:hosts/{host}/nbd,format=raw,if=virtio
        -netdev tap,id=net,ifname=host-{host},script=no,downscript=no
        -device virtio-net-pci,netdev=net,mac=02:00:00:00:00:0{host}"""
    return subprocess.Popen(
        [*command.split(), "-append", "root=/dev/nvme0n1 rootwait rw console=ttyS0 quiet"], cwd=WORK
    )


def has_booted(host: int) -> bool:
    command = ["ssh", "-n", "-o", "ConnectTimeout=30", f"root@{address(host)}", "mountpoint /var/lib/vltava"]
    return subprocess.run(command, capture_output=True).returncode == 0


@contextmanager
def powered() -> Iterator[None]:
    with ThreadPoolExecutor(len(HOSTS)) as executor:
        disks = [
            executor.submit(volatile_disk.serve, open_disk_socket(host), WORK / f"hosts/{host}/data.img")
            for host in HOSTS
        ]
        emulators = [start_emulator(host) for host in HOSTS]
        try:
            soon("the VMs have booted", lambda: all(map(has_booted, HOSTS)), seconds=2 * PATIENCE)
            yield
        finally:
            for emulator in emulators:
                emulator.kill()
            for emulator in emulators:
                emulator.wait()
        print(f"The power is cut. The disks have lost {[disk.result() for disk in disks]} unflushed sectors.")


def install_node(host: int) -> None:
    name = address(host)
    config = f"""
        node.id = {host}
        log.dirs = ["/var/lib/vltava/data"]
        controller.quorum.voters = {[f"{voter}@{address(voter)}:7093" for voter in HOSTS]}
        listeners = ["KAFKA://{name}:9092", "GRPC://{name}:7092", "CONTROLLER://{name}:7093"]
        {(SECURITY / f"node-{name}.toml").read_text()}"""
    on_host(host, "dpkg --install /root/vltava.deb")
    files = {file: (SECURITY / file).read_text() for file in ["ca.pem", f"node-{name}.pem"]} | {"node.toml": config}
    for file, text in files.items():
        run("ssh", f"root@{name}", f"install -m 0640 -g vltava <(cat) /etc/vltava/{file}", text=text)
    on_host(host, "systemctl --quiet enable vltava; sync; systemctl start vltava")


def install() -> None:
    run(BINARY, "security", "init", "--hosts", ",".join(map(address, HOSTS)))
    with ThreadPoolExecutor() as executor:
        list(executor.map(install_node, HOSTS))
    vltava("cluster health --wait --brokers 3")
    create_user()
    vltava("topics create orders --partitions 3 --replication-factor 3 --config min.insync.replicas=2")


def record_delivery(error: KafkaError | None, message: Message) -> None:
    equal("the delivery error", error, None)
    acknowledged.add((message.value() or b"").decode())


def produce() -> None:
    """Returns with records in flight."""
    goal = len(acknowledged) + RECORDS_PER_BOOT

    def send_more() -> bool:
        while len(producer) < RECORDS_PER_BOOT // 10:
            value = str(next(numbers))
            producer.produce("orders", value, value, on_delivery=record_delivery)
        producer.poll(1)
        return len(acknowledged) >= goal

    soon("enough records are acknowledged", send_more, seconds=PATIENCE)


def verify() -> None:
    vltava("cluster health --wait --brokers 3")
    equal("the unacknowledged records", producer.flush(PATIENCE), 0)
    stored = vltava("consume orders --from-beginning --to-end").split()
    equal("the lost records", acknowledged - set(stored), set())
    equal("the number of stored records", len(stored), len(acknowledged))
    print(f"Each of the {len(acknowledged)} acknowledged records is stored once.")


build = ROOT / "packaging/debian/build"
package = run("env", "DPKG_DEB_COMPRESSOR_TYPE=none", build, "--binary", BINARY, "--out", WORK)
for number in HOSTS:
    run(ROOT / "tests/deploy/hosts/image", str(number), package)
use_brokers(*HOSTS)
with powered():
    run_stages(install)
    producer = Producer(kafka_config() | {"enable.idempotence": True, "delivery.timeout.ms": 0})
    run_stages(produce)
with powered():
    run_stages(verify, produce, verify)
print("1 passed, 0 failed")
