"""Spark copies a topic into another one and into files: payments.py BOOTSTRAP DIR.

The program is the one that docs/developing/ecosystem.md shows. It is killed again and again, and a broker once, while transactions are written,
of which every third is aborted. What was committed must be once in the files, and at least once in the other topic.
"""
import json
import os
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from importlib.metadata import version
from pathlib import Path

from confluent_kafka import Producer

sys.path.append(str(Path(__file__).resolve().parents[1]))
from programs import PATIENCE, TARGET, Program, equal, shown, soon, suite, vltava, without_leader  # noqa: E402

BOOTSTRAP, FOLDER = sys.argv[1], Path(sys.argv[2])
FILES, CHECKPOINTS = FOLDER / "files", FOLDER / "checkpoints"
KILLS = 3


class Transactions:
    """Numbers that are written all the time, ten a transaction."""

    def __init__(self) -> None:
        self.committed, self.failed, self.done = [], [], threading.Event()

    def write(self) -> None:
        try:
            producer = Producer({"bootstrap.servers": BOOTSTRAP, "transactional.id": "payments"})
            producer.init_transactions(PATIENCE)
            number = 0
            while not self.done.wait(0.02):
                numbers = range(number * 10, number * 10 + 10)
                producer.begin_transaction()
                for each in numbers:
                    producer.produce("payments", f"paid {each}")
                if number % 3 == 2:
                    producer.abort_transaction(PATIENCE)
                else:
                    producer.commit_transaction(PATIENCE)
                    self.committed.extend(numbers)
                number += 1
        except Exception as error:  # told where somebody waits
            self.failed.append(error)

    def newest(self) -> int:
        equal("what the producer met", self.failed, [])
        return self.committed[-1] if self.committed else 0

    @contextmanager
    def written(self) -> Iterator[None]:
        writer = threading.Thread(target=self.write)
        writer.start()
        try:
            yield
        finally:
            self.done.set()
            writer.join()


def spark() -> Program:
    program = FOLDER / "payments.py"
    here = {"SERVERS": repr(BOOTSTRAP), "CHECKPOINTS": repr(str(CHECKPOINTS)), "FILES": repr(str(FILES))}
    program.write_text(shown("developing/ecosystem.md", "SparkSession", here))
    jars = ",".join(map(str, (TARGET / "spark/jars").glob("*.jar")))
    bin_ = TARGET / "spark/venv/bin"
    command = [bin_ / "spark-submit", "--master", "local[2]", "--jars", jars, "--conf", "spark.ui.enabled=false", program]
    return Program(FOLDER / "spark.log", command, cwd=FOLDER,
                   env={**os.environ, "PYSPARK_PYTHON": str(bin_ / "python"), "SPARK_LOCAL_IP": "127.0.0.1"})


def in_files() -> list[int]:
    """What is in the files that count: Spark notes them when it has written them."""
    names = {json.loads(line)["path"] for note in (FILES / "_spark_metadata").glob("[0-9]*") for line in note.read_text().splitlines()[1:]}
    return [int(line.removeprefix("PAID ")) for name in names for line in Path(name.removeprefix("file://")).read_text().splitlines()]


def in_topic() -> list[int]:
    return [int(line.removeprefix("PAID ")) for line in vltava("consume", "receipts", "--from-beginning", "--to-end").splitlines()]


def copied() -> None:
    for topic in ["payments", "receipts"]:
        vltava("topics", "create", topic, "--partitions", "2", "--replication-factor", "3")
    transactions = Transactions()

    def both(now: int) -> None:
        """Waits until a newer number is in both copies."""
        for copy in (in_files, in_topic):
            soon(copy.__name__, lambda: process.running() or max(copy(), default=-1), lambda found: found > now)

    with spark() as process:
        with transactions.written():
            for _ in range(KILLS):
                both(transactions.newest())
                process.end()
                process.start()
            with without_leader(FOLDER, "payments"):
                both(transactions.newest())
        soon("files", lambda: sorted(in_files())[-1:], transactions.committed[-1:])
        soon("records", lambda: sorted(in_topic())[-1:], transactions.committed[-1:])
        files, topic = Counter(in_files()), Counter(in_topic())
    committed = Counter(transactions.committed)
    equal("numbers that are missing in the files", sorted(committed - files)[:10], [])
    equal("numbers that are too often in the files", sorted(files - committed)[:10], [])
    equal("numbers that are missing in the topic", sorted(committed - topic)[:10], [])
    equal("numbers in the topic that were never committed", sorted(set(topic) - set(committed))[:10], [])
    print(f"{committed.total()} numbers, {topic.total() - committed.total()} of them again in the topic", file=sys.stderr)


suite("spark", f"Spark {version('pyspark')}", {"streaming to a topic and to files, with the job killed": copied})
