"""Measures a broker's start, its memory, and a new group's first record. Run it through bench/test-broker."""

import argparse
import statistics
import sys
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

from brokers import TIMEOUT_SECONDS, TOPIC, Broker, kafka, vltava
from confluent_kafka import Consumer, Producer

START_RATIO_MAX = 0.1
MEGABYTES_MAX = 50
GROUP_SECONDS_MAX = 0.3

# Short retry intervals, so that the client's backoff does not count against a broker that opens its port early.
FAST_RETRIES = {
    "reconnect.backoff.max.ms": "20",
    "reconnect.backoff.ms": "10",
    "retry.backoff.max.ms": "20",
    "retry.backoff.ms": "10",
    "log_level": "0",
}


@dataclass
class Figures:
    start_seconds: float
    classic_seconds: float
    consumer_seconds: float
    megabytes: float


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
