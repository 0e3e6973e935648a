"""Share groups with librdkafka and franz-go, and scheduled delivery: others.py BOOTSTRAP FRANZ_PROGRAM.

Each client works off the same jobs: it accepts `ok` ones, releases `retry` ones once, and rejects `bad` ones.
"""
import json
import subprocess
import sys
import time
from collections.abc import Callable

from confluent_kafka import (
    OFFSET_BEGINNING,
    AcknowledgeType,
    Consumer,
    KafkaError,
    Message,
    Producer,
    ShareConsumer,
    TopicPartition,
    libversion,
)
from programs import PATIENCE, equal, producer, soon, tell, vltava

BOOTSTRAP, FRANZ = sys.argv[1:]
TOPIC = "jobs"
JOBS = [f"{['ok', 'ok', 'retry', 'bad'][number % 4]} {number}" for number in range(400)]
# Each delivery as its value and its count.
EXPECTED = sorted([f"{job} 1" for job in JOBS] + [f"{job} 2" for job in JOBS if job.startswith("retry")])


def librdkafka(group: str) -> list[str]:
    deliveries: list[str] = []
    end = time.monotonic() + PATIENCE
    settings = {"bootstrap.servers": BOOTSTRAP, "group.id": group, "share.acknowledgement.mode": "explicit"}
    with ShareConsumer(settings) as consumer:
        consumer.subscribe([TOPIC])
        while len(deliveries) < len(EXPECTED) and time.monotonic() < end:
            for message in consumer.poll(0.2):
                equal("the error of a record", message.error(), None)
                job, count = (message.value() or b"").decode(), message.delivery_count()
                deliveries.append(f"{job} {count}")
                if job.startswith("bad"):
                    consumer.acknowledge(message, AcknowledgeType.REJECT)
                elif job.startswith("retry") and count == 1:
                    consumer.acknowledge(message, AcknowledgeType.RELEASE)
                else:
                    consumer.acknowledge(message, AcknowledgeType.ACCEPT)
        equal("errors of the last commit", [error for error in consumer.commit_sync().values() if error], [])
    return deliveries


def franz(group: str) -> list[str]:
    command = [FRANZ, BOOTSTRAP, group, TOPIC, str(len(EXPECTED))]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=2 * PATIENCE, check=True)
    return done.stdout.splitlines()


def works_off(group: str, work: Callable[[str], list[str]]) -> None:
    configs = ["share.auto.offset.reset=earliest", "errors.deadletterqueue.copy.record.enable=true",
               f"errors.deadletterqueue.topic.name=dlq.{group}"]
    vltava("topics", "create", f"dlq.{group}", "--config", "errors.deadletterqueue.group.enable=true")
    vltava("configs", "alter", "--group", group, *(word for config in configs for word in ["--add-config", config]))
    equal("the deliveries", sorted(work(group)), EXPECTED)

    def lags() -> list[int | None]:
        [described] = json.loads(vltava("groups", "describe", group, "--output", "json"))["groups"]
        return [partition["lag"] for partition in described["partitions"]]

    soon("the lag", lags, [0, 0, 0])
    letters = vltava("consume", f"dlq.{group}", "--from-beginning", "--to-end").splitlines()
    equal("the dead letters", sorted(letters), sorted(job for job in JOBS if job.startswith("bad")))


def first_record(topic: str) -> Message:
    with Consumer({"bootstrap.servers": BOOTSTRAP, "group.id": "unused", "check.crcs": True}) as consumer:
        consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
        message = consumer.poll(PATIENCE)
    if message is None or message.error():
        raise AssertionError(f"no record of {topic}: {message and message.error()}")
    return message


def schedules() -> None:
    vltava("topics", "create", "due", "--partitions", "1")
    configs = ["--config", "deliver.to=due", "--config", "deliver.after.ms=1h"]
    vltava("topics", "create", "later", "--partitions", "1", *configs)
    sender = Producer({"bootstrap.servers": BOOTSTRAP, "enable.idempotence": True, "compression.type": "lz4"})
    errors: list[KafkaError | None] = []
    for delay in ["1s", "soon"]:
        headers: list[tuple[str, str | bytes | None]] = [("deliver-after", delay), ("trace", "7")]
        sender.produce("later", "v" * 1000, "k", headers=headers, on_delivery=lambda error, _: errors.append(error))
        sender.flush(PATIENCE)
    equal("the errors", [error and error.name() for error in errors], [None, "INVALID_RECORD"])
    copy, due_ms = first_record("due"), first_record("later").timestamp()[1] + 1000
    expected = (b"k", b"v" * 1000, [("trace", b"7"), ("delivered-at", str(due_ms).encode())], True)
    equal("the copy", (copy.key(), copy.value(), copy.headers(), copy.timestamp()[1] >= due_ms), expected)


def main() -> int:
    vltava("topics", "create", TOPIC, "--partitions", "3")
    with producer(TOPIC) as lines:
        lines.write("".join(f"{job}\n" for job in JOBS))
    version = subprocess.run([FRANZ], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    failed = False
    rdkafka, queue = f"librdkafka {libversion()[0]}", "accept, release and reject, with dead letters"
    scenarios: list[tuple[str, str, Callable[[], None]]] = [
        (rdkafka, queue, lambda: works_off("librdkafka", librdkafka)),
        (f"franz-go {version}", queue, lambda: works_off("franz", franz)),
        (rdkafka, "scheduled delivery", schedules),
    ]
    for client, name, scenario in scenarios:
        try:
            scenario()
            result = "ok"
        except Exception as error:  # whatever it is, the next one runs
            failed, result = True, f"FAILED: {error}"
        tell("share", client, name, result)
    return int(failed)


sys.exit(main())
