"""A light load from librdkafka and from the gRPC client, which fails on any error that reaches the application."""

import shutil
import subprocess
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

from confluent_kafka import Consumer, Producer
from deployment import BINARY, PATIENCE, SECURITY, WORK, address, vltava
from programs import equal, soon

CLIENT_FILES = WORK / "client"
PASSWORD = "Moldau-430"
SECONDS_PER_RECORD = 0.1


def create_user() -> None:
    (WORK / "password").write_text(PASSWORD)
    vltava("users create alice --password-file password")
    vltava("acls add --allow alice --producer --consumer --topic * --group *")


def kafka_config() -> dict[str, Any]:
    return {
        "bootstrap.servers": ",".join(f"{address(host)}:9092" for host in [1, 2]),
        "security.protocol": "sasl_ssl",
        "ssl.ca.location": str(SECURITY / "ca.pem"),
        "sasl.mechanisms": "SCRAM-SHA-512",
        "sasl.username": "alice",
        "sasl.password": PASSWORD,
        "log_level": 0,
    }


def exchange_records(topic: str, has_received: threading.Event, should_stop: threading.Event) -> None:
    errors: list[object] = []
    sent: set[str] = set()
    received: set[str] = set()
    producer = Producer(kafka_config() | {"enable.idempotence": True, "delivery.timeout.ms": 30_000})
    consumer = Consumer(kafka_config() | {"group.id": topic, "auto.offset.reset": "earliest"})
    consumer.subscribe([topic])

    def count_outstanding() -> int:
        producer.poll(0)
        for message in consumer.consume(1000, 0):
            errors.append(message.error())
            received.add((message.value() or b"").decode())
            has_received.set()
        return len(sent - received)

    command = [BINARY, "--command-config", f"{CLIENT_FILES}/admin.properties", "produce", topic]
    with subprocess.Popen(command, stdin=subprocess.PIPE, text=True) as grpc:
        while not should_stop.wait(SECONDS_PER_RECORD):
            key = str(len(sent))
            producer.produce(topic, f"kafka-{key}", key, on_delivery=lambda error, _: errors.append(error))
            print(f"grpc-{key}", file=grpc.stdin, flush=True)
            sent |= {f"kafka-{key}", f"grpc-{key}"}
            count_outstanding()
        grpc.communicate(timeout=PATIENCE)
    equal("the exit code of the gRPC producer", grpc.returncode, 0)
    equal("the unacknowledged records", producer.flush(PATIENCE), 0)
    soon("the records that the group has not received", count_outstanding, 0)
    consumer.close()
    equal("the clients' errors", [error for error in errors if error], [])
    equal("the stored records", sorted(vltava(f"consume {topic} --from-beginning --to-end").split()), sorted(sent))
    print(f"The clients exchanged {len(sent)} records without an error.")


@contextmanager
def traffic(keystore: Path) -> Iterator[None]:
    """The clients keep the certificates that they have at the start."""
    CLIENT_FILES.mkdir(exist_ok=True)
    for file in [keystore, SECURITY / "ca.pem", SECURITY / "admin.properties"]:
        shutil.copy(file, CLIENT_FILES)
    topic = f"traffic-{uuid4().hex[:8]}"
    vltava(f"topics create {topic} --partitions 6")
    has_received = threading.Event()
    should_stop = threading.Event()
    with ThreadPoolExecutor() as executor:
        clients = executor.submit(exchange_records, topic, has_received, should_stop)
        try:
            assert has_received.wait(PATIENCE), "the consumer receives nothing"
            yield
        finally:
            should_stop.set()
        clients.result()
