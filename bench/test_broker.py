"""Measures a broker's start, its memory, and a new group's first record. Run it through bench/test-broker."""

import argparse
import json
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from confluent_kafka import Consumer, Producer

TOPIC = "orders"
TIMEOUT_SECONDS = 180

START_RATIO_MAX = 0.1
MEGABYTES_MAX = 50
GROUP_SECONDS_MAX = 0.3

# The options of Kafka's own start scripts that affect these figures.
KAFKA_JVM_OPTIONS = ["-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"]

# The usual settings of Kafka in tests.
KAFKA_PROPERTIES = """\
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller_port}
log.dirs={directory}/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
group.consumer.assignment.interval.ms=0
"""

# Short retry intervals, so that the client's backoff does not count against a broker that opens its port early.
FAST_RETRIES = {
    "reconnect.backoff.max.ms": "20",
    "reconnect.backoff.ms": "10",
    "retry.backoff.max.ms": "20",
    "retry.backoff.ms": "10",
    "log_level": "0",
}


@dataclass
class Broker:
    pid: int
    servers: str


@dataclass
class Figures:
    start_seconds: float
    classic_seconds: float
    consumer_seconds: float
    megabytes: float


@contextmanager
def vltava(binary: Path) -> Iterator[Broker]:
    with subprocess.Popen([binary, "dev", "--ephemeral", "--topic", TOPIC], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            yield Broker(process.pid, json.loads(process.stdout.readline())["bootstrap_servers"])
        finally:
            process.terminate()


@contextmanager
def kafka(jars: Path) -> Iterator[Broker]:
    """Its topic is created by the first record, which is faster than starting its tool."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            port = first.getsockname()[1]
            controller_port = second.getsockname()[1]
        config = directory / "server.properties"
        config.write_text(KAFKA_PROPERTIES.format(port=port, controller_port=controller_port, directory=directory))
        java = ["java", "-cp", f"{jars}/*", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
        format_storage = ["format", "--cluster-id", "AAAAAAAAQACAAAAAAAAAAA", "--config", str(config)]
        subprocess.run([*java, "kafka.tools.StorageTool", *format_storage], check=True, stdout=subprocess.DEVNULL)
        process = stack.enter_context(subprocess.Popen([*java, *KAFKA_JVM_OPTIONS, "kafka.Kafka", str(config)]))
        stack.callback(process.kill)
        wait_for_port(port, process)
        yield Broker(process.pid, f"127.0.0.1:{port}")


def wait_for_port(port: int, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.02)
    sys.exit("Kafka did not start")


def produce(broker: Broker) -> None:
    producer = Producer({"bootstrap.servers": broker.servers, "acks": "all", **FAST_RETRIES})
    errors: list[object] = []
    producer.produce(TOPIC, b"tea", on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT_SECONDS)
    if errors != [None]:
        sys.exit(f"the record was not acknowledged: {errors}")


def time_first_record(broker: Broker, protocol: str) -> float:
    """From the creation of a consumer with default settings."""
    start = time.monotonic()
    settings = {"group.id": protocol, "group.protocol": protocol, "auto.offset.reset": "earliest"}
    consumer = Consumer({"bootstrap.servers": broker.servers, **settings})
    consumer.subscribe([TOPIC])
    message = consumer.poll(TIMEOUT_SECONDS)
    seconds = time.monotonic() - start
    consumer.close()
    if message is None or message.value() != b"tea":
        sys.exit(f"the {protocol} group did not get the record")
    return seconds


def peak_megabytes(broker: Broker) -> float:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{broker.pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) * 1024 / 1e6


def measure(start_broker: Callable[[], AbstractContextManager[Broker]], repetitions: int) -> Figures:
    """The medians, after one run that fills the page cache."""
    runs = []
    for _ in range(repetitions + 1):
        start = time.monotonic()
        with start_broker() as broker:
            produce(broker)
            start_seconds = time.monotonic() - start
            classic_seconds = time_first_record(broker, "classic")
            consumer_seconds = time_first_record(broker, "consumer")
            runs.append([start_seconds, classic_seconds, consumer_seconds, peak_megabytes(broker)])
    return Figures(*(statistics.median(values) for values in zip(*runs[1:], strict=True)))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", type=Path)
    parser.add_argument("jars", type=Path)
    parser.add_argument("--repetitions", type=int, choices=range(1, 101), default=5, metavar="N")
    parser.add_argument("--without-kafka", action="store_true")
    arguments = parser.parse_args()

    own = measure(lambda: vltava(arguments.binary), arguments.repetitions)
    columns = {"Vltava": own}
    limits = {
        "memory": own.megabytes <= MEGABYTES_MAX,
        "a new group's first record": max(own.classic_seconds, own.consumer_seconds) <= GROUP_SECONDS_MAX,
    }
    if not arguments.without_kafka:
        columns["Kafka"] = measure(lambda: kafka(arguments.jars), arguments.repetitions)

    print(f"| Median of {arguments.repetitions} | {' | '.join(columns)} |\n|---{'|---' * len(columns)}|")
    rows: dict[str, Callable[[Figures], str]] = {
        "Start to the first acknowledged record": lambda figures: f"{figures.start_seconds:.2f} s",
        "Peak resident memory": lambda figures: f"{figures.megabytes:.1f} MB",
        "First record of a new classic group": lambda figures: f"{figures.classic_seconds:.2f} s",
        "First record of a new KIP-848 group": lambda figures: f"{figures.consumer_seconds:.2f} s",
    }
    for title, cell in rows.items():
        print(f"| {title} | {' | '.join(map(cell, columns.values()))} |")
    if "Kafka" in columns:
        ratio = own.start_seconds / columns["Kafka"].start_seconds
        print(f"\nThe start takes {ratio:.3f} of Kafka's time.")
        limits["start"] = ratio <= START_RATIO_MAX
    if exceeded := [name for name, is_met in limits.items() if not is_met]:
        sys.exit(f"Over the limit: {', '.join(exceeded)}")


if __name__ == "__main__":
    main()
