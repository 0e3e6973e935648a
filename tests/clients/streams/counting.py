"""Runs instances of WordCount, and checks that each word has the committed counts 1, 2, 3 and so on."""
import sys
from collections import Counter, defaultdict
from itertools import zip_longest
from pathlib import Path

from programs import TARGET, Program, committed, equal, shown, soon, vltava

JARS = TARGET / "streams/jars"
TEXT = "org.apache.kafka.common.serialization.Serdes$StringSerde"
# Every count is written, not only the last one of a transaction, and a busy machine does more than commit.
COMMON = f"""
default.key.serde = {TEXT}
default.value.serde = {TEXT}
statestore.cache.max.bytes = 0
commit.interval.ms = 500
"""
# A killed process is missed within seconds.
CLASSIC = "session.timeout.ms = 6000\nheartbeat.interval.ms = 1000\n"


def counter(bootstrap: str, folder: Path, number: int, properties: str) -> Program:
    """One of the processes. It keeps its state when it is started again."""
    config = folder / f"streams{number}.properties"
    here = {"bootstrap.servers": bootstrap, "state.dir": folder / f"streams{number}"}
    config.write_text(shown("developing/ecosystem.md", "application.id = word-count", here) + COMMON + properties)
    return Program.java(folder / f"streams{number}.log", JARS, "WordCount", config)


def words(number: int) -> str:
    return f"river word{number % 100} word{number % 7}"


def counted(counters: list[Program], more_than: int) -> None:
    """Waits until the processes have counted so many lines."""
    def look() -> int:
        for each in counters:
            each.running()
        return committed("word-count", "lines")
    soon("lines counted", look, lambda count: count > more_than)


def counts() -> dict[str, list[int]]:
    """All that were written for each word, as who reads committed records finds them."""
    found = defaultdict(list)
    flags = ["--from-beginning", "--to-end", "--isolation", "read_committed", "--print-key"]
    for record in vltava("consume", "counts", *flags).splitlines():
        word, count = record.split("\t")
        found[word].append(int(count))
    return found


def check_counts(lines: int) -> None:
    read = vltava("consume", "lines", "--from-beginning", "--to-end").splitlines()
    equal("lines", len(read), lines)
    expected = Counter(word for line in read for word in line.split())
    found = soon("counts", counts, lambda found: sum(map(len, found.values())) >= expected.total())
    equal("words", sorted(found), sorted(expected))
    for word, count in expected.items():
        wrong = [pair for pair in zip_longest(found[word], range(1, count + 1)) if pair[0] != pair[1]]
        equal(f"wrong counts of {word}", wrong[:5], [])
    print(f"{lines} lines, {expected.total()} words", file=sys.stderr)
