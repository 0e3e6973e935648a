"""A client whose address leads to another cluster continues or reports an error, and loses no acknowledged record."""

import os
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import product
from pathlib import Path

from clusters import NEW, OLD, RELAY, Relay, Vltava, start_kafka
from programs import HERE, TARGET, Program
from roles import Client, Consumer, Producer

LIBRARIES = ["java", "librdkafka", "franz-go"]
BINARY = os.environ["VLTAVA_BIN"]
# They outnumber the lost records, so that a consumer's old position is valid in the new log.
NEW_RECORDS = [f"new-{number}" for number in range(30)]


def start_driver(stack: ExitStack, folder: Path, library: str) -> int:
    command = [HERE / "chaos/driver", library]
    driver = Program(folder / f"{library}.log", command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    return int(stack.enter_context(driver).process.stdout.readline())


def start_consumers(library: str, port: int) -> list[Consumer]:
    consumers = [Consumer(port, f"{library}-assigned", "assign input")]
    for role, protocol in [("classic", ""), ("kip848", "group.protocol=consumer")]:
        name = f"{library}-{role}"
        config = f"group.id={name} auto.offset.reset=earliest enable.auto.commit=false {protocol}"
        consumers.append(Consumer(port, name, f"open input {config}"))
    return consumers


def run_case(stack: ExitStack, relay: Relay, folder: Path, event: str, moves_brokers: bool) -> dict[Client, str]:
    relay.target = OLD
    pool = ThreadPoolExecutor(32)
    new = Vltava(stack, folder, BINARY, NEW, RELAY if moves_brokers else NEW)
    if event == "kafka":
        old_program = start_kafka(stack, folder, RELAY if moves_brokers else OLD)
    else:
        old = Vltava(stack, folder, os.environ.get("VLTAVA_OLD_BIN", BINARY), OLD, RELAY if moves_brokers else OLD)
        old_program = old.program
        for topic in ["input", "output"]:
            old.run("topics", "create", topic)
            # This raises the leader epoch, as the elections of a long-lived cluster do.
            for _ in range(8 if event == "failover" else 0):
                old.run("topics", "delete", topic, "--yes")
                old.run("topics", "undelete", topic)
    ports = {library: start_driver(stack, folder, library) for library in LIBRARIES}
    producers = [
        Producer(ports[library], f"{library}-{role}", role == "transactional")
        for role, library in product(["idempotent", "transactional"], LIBRARIES)
    ]
    for producer in producers:
        assert producer.send("output", producer.name), producer.errors
    writer = Producer(ports["java"], "writer")
    assert all(writer.send("input", f"copied-{number}") for number in range(10)), writer.errors
    consumers = [consumer for library, port in ports.items() for consumer in start_consumers(library, port)]
    list(pool.map(lambda consumer: consumer.read_to("copied-9"), consumers))
    for member in consumers:
        assert member.name.endswith("assigned") or member.call("commit-offsets 0=10"), member.errors

    if event == "restore":
        old.run("backup", "create", "--to", f"{folder}/backups")
    else:
        (folder / "old.properties").write_text(f"bootstrap.servers=127.0.0.1:{OLD}")
        new.run("mirror", "create", "old", "--topics", ".*put")
        new.run("mirror", "status", "old", "--wait", "60s")
        new.run("mirror", "pause", "old")
    assert all(writer.send("input", f"lost-{number}") for number in range(10)), writer.errors
    list(pool.map(lambda consumer: consumer.read_to("lost-9"), consumers))
    old_program.end()
    if event == "restore":
        new.run("backup", "restore", "--from", f"{folder}/backups")
    else:
        new.run("mirror", "failover", "old", "--yes")
    new.run("produce", "input", lines="\n".join(NEW_RECORDS))
    relay.target = NEW

    producers += [Producer(port, f"{library}-restarted") for library, port in ports.items()]
    futures = [pool.submit(producer.resume) for producer in producers]
    futures += [pool.submit(consumer.resume, NEW_RECORDS) for consumer in consumers]
    outcomes = {client: future.result() for client, future in zip([*producers, *consumers], futures, strict=True)}
    stored = set(new.run("consume", "output", "--from-beginning", "--to-end", "--isolation", "read_committed").split())
    return outcomes | {producer: "loses records" for producer in producers if producer.acknowledged - stored}


def is_acceptable(client: Client, outcome: str) -> bool:
    return outcome == "continues" or (outcome == "fails" and not client.name.endswith("restarted"))


def main(filters: list[str]) -> int:
    relay = Relay()
    results = []
    for event, addresses in product(["failover", "restore", "kafka"], ["bootstrap", "brokers"]):
        case = f"{event}-{addresses}"
        if filters and not any(part in case for part in filters):
            continue
        folder = TARGET / "switch" / case
        shutil.rmtree(folder, ignore_errors=True)
        folder.mkdir(parents=True)
        with ExitStack() as stack:
            outcomes = run_case(stack, relay, folder, event, addresses == "brokers")
        for client, outcome in outcomes.items():
            results.append(is_acceptable(client, outcome))
            print("ok" if results[-1] else "FAILED", case, client.name, outcome, *client.errors[:1], flush=True)
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if results and all(results) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
