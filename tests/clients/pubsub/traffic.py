"""Numbered records from a publisher to a group, and the checks of what was stored, delivered and committed."""

import json
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from nodes import Nodes
from partitioner import partition_of
from programs import Program, equal, soon

PARTITIONS = 6
# One for each partition, according to Kafka's partitioner.
KEYS = {partition_of(str(key).encode(), PARTITIONS): key for key in range(100)}


class Position(NamedTuple):
    partition: int
    offset: int


@dataclass
class CommitSample:
    offsets: dict[int, int]
    # Counted after the offsets were read, so every later line was printed after their commit.
    line_counts: dict[Program, int]


def lines_of(program: Program) -> list[str]:
    return program.log.with_suffix(".out").read_text().split("\n")[:-1]


class Traffic:
    """The topic and the group are both called `name`."""

    def __init__(self, nodes: Nodes, name: str, client: list[str | Path]) -> None:
        self.nodes = nodes
        self.name = name
        self.members: list[Program] = []
        self.sent_at: list[float] = []
        self.delivered_at: dict[int, float] = {}
        self.samples: list[CommitSample] = []
        self.is_sending = True
        assignment = ",".join(["1:2:3", "2:3:1", "3:1:2"] * (PARTITIONS // 3))
        nodes.vltava("topics", "create", name, "--replica-assignment", assignment, "--config", "min.insync.replicas=2")
        self.publisher = nodes.run(f"{name}-publisher", [*client, "publish", name])
        self.repeat(self.send, 0.5)
        self.repeat(self.note_deliveries, 0.1)
        self.repeat(self.sample_commits, 0.7)

    def repeat(self, action: Callable[[], None], seconds: float) -> None:
        stopped = threading.Event()

        def loop() -> None:
            while not stopped.wait(seconds):
                action()

        thread = threading.Thread(target=loop)
        thread.start()
        self.nodes.stack.callback(thread.join)
        self.nodes.stack.callback(stopped.set)

    def send(self) -> None:
        if not self.is_sending:
            self.publisher.process.stdin.close()
            return
        number = len(self.sent_at)
        self.sent_at.append(time.monotonic())
        self.publisher.process.stdin.write(f"{KEYS[number % PARTITIONS]} {number}\n".encode())

    def note_deliveries(self) -> None:
        now = time.monotonic()
        for member in self.members:
            for line in lines_of(member):
                self.delivered_at.setdefault(int(line), now)

    def sample_commits(self) -> None:
        if offsets := {each.partition: each.committed_offset for each in self.nodes.describe(self.name).partitions}:
            self.samples.append(CommitSample(offsets, {member: len(lines_of(member)) for member in self.members}))

    def join(self, command: list[str | Path]) -> Program:
        member = self.nodes.run(f"{self.name}-member{len(self.members)}", command)
        self.members.append(member)
        soon(f"records for {member.log}", lambda: lines_of(member))
        return member

    def next_round(self) -> range:
        """The numbers of the next records, one for each key."""
        return range(len(self.sent_at), len(self.sent_at) + PARTITIONS)

    def wait_for(self, numbers: range) -> None:
        soon(f"undelivered records of {self.name}", lambda: [n for n in numbers if n not in self.delivered_at], [])

    def longest_pause(self, numbers: range) -> float:
        """The longest time from the publisher's input to a subscriber's output."""
        return max(self.delivered_at[number] - self.sent_at[number] for number in numbers)

    def finish(self) -> None:
        """Stops the publisher, and checks the whole run."""
        self.is_sending = False
        soon(f"the exit status of {self.publisher.log}", self.publisher.process.poll, 0)
        total = len(self.sent_at)
        self.wait_for(range(total))
        soon(f"commits of {self.name}", lambda: sum(self.samples[-1].offsets.values()), lambda count: count >= total)
        positions = [Position(*map(int, line.split())) for line in lines_of(self.publisher)]
        self.check_log(positions)
        self.check_commits(positions)
        repeats = sum(len(lines_of(member)) for member in self.members) - total
        print(f"  {self.name}: {total} records stored once, {repeats} repeated, {len(self.samples)} commit samples")

    def check_log(self, positions: list[Position]) -> None:
        log = self.nodes.vltava("consume", self.name, "--from-beginning", "--to-end", "--output", "json")
        records = map(json.loads, log.splitlines())
        stored = sorted((int(each["value"]), Position(each["partition"], each["offset"])) for each in records)
        equal(f"the number of records in {self.name}", len(stored), len(self.sent_at))
        equal(f"the positions of records in {self.name}", stored, list(enumerate(positions)))
        for number, position in enumerate(positions):
            equal(f"the position of record {number}", position, Position(number % PARTITIONS, number // PARTITIONS))

    def check_commits(self, positions: list[Position]) -> None:
        samples = list(self.samples)
        printed = {member: [positions[int(line)] for line in lines_of(member)] for member in self.members}
        for sample in samples:
            committed = {each for each in positions if each.offset < sample.offsets.get(each.partition, 0)}
            processed: set[Position] = set()
            for member, deliveries in printed.items():
                count = sample.line_counts.get(member, 0)
                processed.update(deliveries[:count])
                equal(f"delivered to {member.log.stem} after their commit", committed & set(deliveries[count:]), set())
            equal(f"committed in {self.name} before their delivery", committed - processed, set())
