"""Producers and consumers of each client library, as processes with a common interface.

A probe takes `produce|consume SERVERS TOPIC PARTITIONS [PROPERTY=VALUE...]`. A producer sends each input line
`PARTITION VALUE`, and exits with 0 at the end of its input if every record was acknowledged. A consumer reads all
partitions from offset 0, and prints `PARTITION OFFSET VALUE` for each record.
"""

import json
import subprocess
import threading
import time
from collections import defaultdict
from dataclasses import dataclass, field
from pathlib import Path

from cluster import servers, vltava_command
from network import Host
from runner import ROOT

TARGET = ROOT / "target/clients"
JVM = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData", "-Xmx128m"]
PROBES = {
    "Java": [*JVM, "-cp", f"{TARGET}/zones:{TARGET}/java/4.4.0/jars/*", "Probe"],
    "librdkafka": [f"{TARGET}/python/new/bin/python", f"{ROOT}/tests/zones/librdkafka_probe.py"],
    "franz-go": [f"{TARGET}/zones/franz"],
}
PADDING = "x" * 500


@dataclass(frozen=True)
class Profile:
    library: str
    variant: str = "default"
    properties: dict[str, str] = field(default_factory=dict)

    @property
    def name(self) -> str:
        return f"{self.library}-{self.variant}"

    @property
    def is_idempotent(self) -> bool:
        return self.library != "librdkafka" or self.properties.get("enable.idempotence") == "true"

    def in_rack(self, rack: str) -> Profile:
        return Profile(self.library, f"{self.variant}-{rack}", self.properties | {"client.rack": rack})

    def command(self, action: str, topic: str, partitions: int) -> list[str]:
        if self.library != "Rust":
            properties = [f"{name}={value}" for name, value in self.properties.items()]
            return [*PROBES[self.library], action, servers("KAFKA"), topic, str(partitions), *properties]
        if action == "produce":
            return vltava_command("produce", topic, "--input", "json", "--keep-partitions")
        rack = ["--rack", self.properties["client.rack"]] if "client.rack" in self.properties else []
        return vltava_command("consume", topic, "--from-beginning", "--format", r"%p %o %s\n", *rack)


RUST = Profile("Rust")
LIBRDKAFKA = Profile("librdkafka")
DEFAULTS = [Profile("Java"), LIBRDKAFKA, Profile("franz-go"), RUST]
ACKS_1 = Profile("librdkafka", "acks-1", {"acks": "1"})
# The settings that docs/operating/client-failover.md recommends.
TUNED = [
    Profile(
        "Java",
        "tuned",
        {
            "request.timeout.ms": "5000",
            "socket.connection.setup.timeout.ms": "2000",
            "reconnect.backoff.ms": "250",
            "retry.backoff.max.ms": "100",
        },
    ),
    Profile(
        "librdkafka",
        "tuned",
        {"socket.timeout.ms": "5000", "socket.connection.setup.timeout.ms": "2000", "enable.idempotence": "true"},
    ),
    Profile(
        "franz-go",
        "tuned",
        {
            "ProduceRequestTimeout": "3s",
            "RequestTimeoutOverhead": "2s",
            "FetchMaxWait": "500ms",
            "DialTimeout": "2s",
            "MetadataMinAge": "250ms",
        },
    ),
]


@dataclass(frozen=True)
class Record:
    producer: str
    sequence: int

    def encode(self) -> str:
        return f"{self.producer}:{self.sequence}:{PADDING}"

    @staticmethod
    def decode(value: str) -> Record:
        producer, sequence, padding = value.split(":")
        assert padding == PADDING, f"a corrupted value: {value}"
        return Record(producer, int(sequence))


@dataclass(frozen=True)
class Entry:
    offset: int
    record: Record
    # When a consumer received the record, or when the leader appended it.
    time: float


def spawn(host: Host, profile: Profile, action: str, topic: str, partitions: int) -> subprocess.Popen[str]:
    command = host.command(*profile.command(action, topic, partitions))
    with Path(f"{action}-{profile.name}.log").open("a") as log:
        return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)


class Producer:
    """Sends a record to every partition ten times a second."""

    def __init__(self, host: Host, profile: Profile, topic: str, partitions: int) -> None:
        self.profile = profile
        self.next_sequence = 0
        self.process = spawn(host, profile, "produce", topic, partitions)
        self.stopped = threading.Event()
        threading.Thread(target=self.feed, args=[partitions], daemon=True).start()

    def feed(self, partitions: int) -> None:
        while not self.stopped.wait(0.1):
            value = Record(self.profile.name, self.next_sequence).encode()
            self.next_sequence += 1
            for partition in range(partitions):
                as_json = json.dumps({"partition": partition, "value": value})
                line = as_json if self.profile.library == "Rust" else f"{partition} {value}"
                print(line, file=self.process.stdin, flush=True)
        self.process.stdin.close()

    def finish(self) -> None:
        self.stopped.set()
        assert self.process.wait(120) == 0, f"the producer {self.profile.name} could not deliver all records"


class Consumer:
    def __init__(self, host: Host, profile: Profile, topic: str, partitions: int) -> None:
        self.host = host
        self.profile = profile
        self.entries: list[list[Entry]] = [[] for _ in range(partitions)]
        self.last_sequences: list[dict[str, int]] = [defaultdict(lambda: -1) for _ in range(partitions)]
        self.process = spawn(host, profile, "consume", topic, partitions)
        threading.Thread(target=self.collect, daemon=True).start()

    def collect(self) -> None:
        for line in self.process.stdout:
            partition, offset, value = line.split()
            record = Record.decode(value)
            self.entries[int(partition)].append(Entry(int(offset), record, time.time()))
            self.last_sequences[int(partition)][record.producer] = record.sequence

    def has_reached(self, record: Record) -> bool:
        return all(last[record.producer] >= record.sequence for last in self.last_sequences)

    def received_bytes(self) -> dict[tuple[str, str], int]:
        return self.host.received_bytes(self.process.pid)
