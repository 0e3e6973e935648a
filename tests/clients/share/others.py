"""Share groups with librdkafka and franz-go: others.py BOOTSTRAP FRANZ_PROGRAM.

Each client works off the same jobs: it accepts `ok` ones, releases `retry` ones once, and rejects `bad` ones.
"""
import json
import subprocess
import sys
import time
from collections.abc import Callable

from confluent_kafka import AcknowledgeType, ShareConsumer, libversion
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


def main() -> int:
    vltava("topics", "create", TOPIC, "--partitions", "3")
    with producer(TOPIC) as lines:
        lines.write("".join(f"{job}\n" for job in JOBS))
    version = subprocess.run([FRANZ], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    failed = False
    for client, work in [(f"librdkafka {libversion()[0]}", librdkafka), (f"franz-go {version}", franz)]:
        try:
            works_off(work.__name__, work)
            result = "ok"
        except Exception as error:  # whatever it is, the next one runs
            failed, result = True, f"FAILED: {error}"
        tell("share", client, "accept, release and reject, with dead letters", result)
    return int(failed)


sys.exit(main())
