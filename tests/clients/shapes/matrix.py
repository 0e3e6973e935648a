"""matrix.py BOOTSTRAP DIR: every client reads every shape of log, with large and with small fetches.

A reader is called with BOOTSTRAP FETCH_BYTES TOPIC:END:LAST..., where END is the log end and LAST the offset of the
last record, or -1. It reads from the beginning until its position is END, or until its time limit. It prints
`record TOPIC OFFSET HEX_VALUE` for each record that an application would get, and `position TOPIC OFFSET` at the end.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from logs import create_all

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / "target/clients"
SCENARIO = "reads compacted, aborted, restored, trimmed and tiered logs to their end"
FETCH_BYTES = [1 << 20, 1000]


@dataclass(frozen=True)
class Client:
    name: str
    command: list
    filters_transactions: bool = True


def java(version):
    options = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
    return ["java", *options, "-cp", f"{TARGET}/shapes:{TARGET}/java/{version}/jars/*", "Reader"]


def python(environment, reader):
    return [TARGET / "python" / environment / "bin/python", HERE / "reader.py", reader]


CLIENTS = [
    Client("kafka-clients 4.4.0", java("4.4.0")),
    Client("kafka-clients 2.8.2", java("2.8.2")),
    Client("confluent-kafka 2.16.2", python("new", "confluent")),
    Client("kcat 1.7.1", python("new", "kcat")),
    Client("kafka-python 3.0.13", python("new", "kafka-python")),
    Client("kafka-python 2.0.2", python("old", "kafka-python"), filters_transactions=False),
    Client("aiokafka 0.15.0", python("new", "aiokafka")),
    Client("kafkajs 2.2.4", ["node", HERE / "reader.js"]),
    Client("franz-go 1.22.6", [TARGET / "go/shapes", "franz-go"]),
    Client("sarama 1.63.0", [TARGET / "go/shapes", "sarama"]),
    Client("sarama 1.63.0, set to Kafka 2.1", [TARGET / "go/shapes", "sarama-2.1"]),
    Client("kafka-go 0.4.51", [TARGET / "go/shapes", "kafka-go"], filters_transactions=False),
]


def problems(client, bootstrap, logs, fetch_bytes):
    topics = [f"{log.topic}:{log.end}:{max(log.records, default=-1)}" for log in logs]
    environment = os.environ | {"NODE_PATH": str(TARGET / "node/node_modules")}
    command = [*client.command, bootstrap, str(fetch_bytes), *topics]
    try:
        ran = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=150)
    except subprocess.TimeoutExpired:
        yield "the reader hangs"
        return
    if ran.returncode:
        print(ran.stderr[-2000:], file=sys.stderr)
        yield f"the reader exits with {ran.returncode}"
        return
    lines = [line.split(" ") for line in ran.stdout.splitlines()]
    for log in logs:
        records = [(int(line[2]), bytes.fromhex(line[3])) for line in lines if line[:2] == ["record", log.topic]]
        if log.has_transactions and not client.filters_transactions:
            records = [record for record in records if record[0] in log.records]
        if records != sorted(log.records.items()):
            yield f"{log.topic}: its {len(records)} records are not the {len(log.records)} expected ones"
        positions = [int(line[2]) for line in lines if line[:2] == ["position", log.topic]]
        if positions != [log.end]:
            yield f"{log.topic}: its position is {positions}, not {log.end}"


def result(client, bootstrap, logs):
    for fetch_bytes in FETCH_BYTES:
        if found := list(problems(client, bootstrap, logs, fetch_bytes)):
            return f"FAILED: with fetches of {fetch_bytes} bytes, {'; '.join(found)}"
    return "ok" if client.filters_transactions else "ok: it does not filter out aborted records and transaction markers"


def main(bootstrap, directory):
    backup = Path(directory) / "backup"
    backup.mkdir()
    logs = create_all(bootstrap, backup)
    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda client: result(client, bootstrap, logs), CLIENTS))
    for client, outcome in zip(CLIENTS, results, strict=True):
        print("shapes", client.name, SCENARIO, outcome, sep="\t")
    return int(any(outcome.startswith("FAILED") for outcome in results))


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
