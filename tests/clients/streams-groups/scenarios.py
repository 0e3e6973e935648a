"""Kafka Streams with group.protocol=streams: scenarios.py BOOTSTRAP DIR. Each scenario continues the one before."""
import json
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

from programs import (
    HERE,
    PATIENCE,
    TARGET,
    Program,
    cluster,
    committed,
    equal,
    producer,
    soon,
    suite,
    version,
    vltava,
    written,
)
from streams.counting import CLASSIC, JARS, check_counts, counted, counter, words

BOOTSTRAP = sys.argv[1]
FOLDER = Path(sys.argv[2])
GROUP = "word-count"
STREAMS = "group.protocol = streams\nnum.stream.threads = 2\n"
ROUNDS = 3


def group(name: str = GROUP) -> Any:
    return json.loads(vltava("groups", "describe", name, "--output", "json"))["groups"][0]


def wait_for_group(state: str, members: int) -> None:
    soon(f"a group that is {state}", group, lambda found: found["state"] == state and len(found["members"]) == members)


def tool(flags: str, *expected: str) -> None:
    """Runs the class behind kafka-streams-groups.sh."""
    java = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-cp", f"{TARGET}/java/4.4.0/jars/*"]
    command = [*java, "org.apache.kafka.tools.streams.StreamsGroupCommand", "--bootstrap-server", BOOTSTRAP]
    done = subprocess.run([*command, *flags.split()], capture_output=True, text=True, timeout=PATIENCE, check=False)
    print(done.stdout, file=sys.stderr)
    if done.returncode or not all(part in done.stdout for part in expected):
        raise AssertionError(f"{flags}: expected {expected} in {done.stdout} {done.stderr[-300:]}")


def kills() -> None:
    for topic in ["lines", "counts"]:
        vltava("topics", "create", topic, "--partitions", "4")
    for config in ["streams.num.standby.replicas=1", "streams.session.timeout.ms=8000"]:
        vltava("configs", "alter", "--group", GROUP, "--add-config", config)
    with counter(BOOTSTRAP, FOLDER, 1, STREAMS) as first, counter(BOOTSTRAP, FOLDER, 2, STREAMS) as second:
        with producer("lines") as out, written(out, words, pause=0.2) as lines:
            for number in range(ROUNDS):
                counted([first, second], lines[0])
                wait_for_group("Stable", 4)
                coordinator = str(group()["coordinator"])
                victim, survivor = (first, second) if number % 2 else (second, first)
                victim.end()
                cluster("kill", FOLDER, coordinator)
                soon("a new coordinator", are_groups_available)
                counted([survivor], lines[0])
                cluster("restart", FOLDER, coordinator)
                victim.start()
        check_counts(lines[0])
        wait_for_group("Stable", 4)
        tool(f"--describe --group {GROUP} --members --verbose", "ACTIVE: ", "STANDBY: 1:")
        tool(f"--describe --group {GROUP} --offsets", "lines", "-repartition")
    wait_for_group("Empty", 0)


def are_groups_available() -> bool:
    command = [str(HERE / "cluster"), "vltava", "groups", "describe"]
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def switch() -> None:
    for protocol, properties in [("classic", CLASSIC), ("streams", STREAMS)]:
        lines = committed(GROUP, "lines") + 100
        with producer("lines") as out:
            out.writelines(f"{words(number)}\n" for number in range(100))
        with counter(BOOTSTRAP, FOLDER, 1, properties) as program:
            counted([program], lines - 1)
            check_counts(lines)
            equal("the group's type", group()["type"], protocol)
            program.end(signal.SIGTERM)
        wait_for_group("Empty", 0)


def administration() -> None:
    tool("--list --state", GROUP, "Empty")
    tool(f"--describe --group {GROUP} --state", "Empty")
    tool(f"--reset-offsets --group {GROUP} --input-topic lines --to-earliest --execute", "lines")
    equal("offsets after the reset", committed(GROUP, "lines"), 0)
    tool(f"--delete-offsets --group {GROUP} --input-topic lines", "Successful")
    tool(f"--delete --group {GROUP} --delete-all-internal-topics", "successful")
    soon("the deletion", lambda: vltava("groups", "list") + vltava("topics", "list"), lambda text: GROUP not in text)


def produce(topic: str, key: str, value: str) -> None:
    command = [str(HERE / "cluster"), "vltava", "produce", topic, "--key", key]
    subprocess.run(command, input=value, text=True, check=True, capture_output=True)


def join(name: str) -> None:
    produce("customers", "customer1", name)
    with Program.java(FOLDER / f"join-{name}.log", JARS, "TableJoin", BOOTSTRAP, FOLDER / "join") as program:
        soon("the join", lambda: name in vltava("consume", "named-orders", "--from-beginning", "--to-end"))
        soon("the query's host", lambda: "order1 is at queries.invalid" in program.log.read_text())
        program.end(signal.SIGTERM)
    equal("static members after a shutdown", len(group("table-join")["members"]), 2)


def joins() -> None:
    for topic, partitions in [("orders", "2"), ("customers", "3"), ("named-orders", "1")]:
        vltava("topics", "create", topic, "--partitions", partitions)
    produce("orders", "order1", "customer1")
    join("Ada")
    join("Grace")


suite("streams-groups", f"Kafka Streams {version(JARS, 'kafka-streams')}", {
    "word count with standby tasks, exactly once, its processes and coordinators killed": kills,
    "a switch to the classic protocol and back": switch,
    "kafka-streams-groups.sh": administration,
    "a foreign-key join with static members and query metadata": joins,
})
