"""migrate.py BOOTSTRAP DIR [PART_OF_SCENARIO_NAME...]: migrates from real Kafka brokers with the built-in mirror."""

import json
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import exactly_once
import matrix
from brokers import LATEST, PASSWORD, PLAINTEXT, STORE_PASSWORD, Kafka, create_stores
from guide import CONNECT_URL, Guide
from logs import Log
from programs import HERE, PATIENCE, TARGET, Program, ask, cluster, equal, soon, suite, vltava
from records import consume, log_end, producer, read, send, write_all

VLTAVA = sys.argv[1]
DIRECTORY = Path(sys.argv[2]).resolve()
VERSIONS = [LATEST, "3.9.1", "2.8.2", "2.0.1"]
SOURCE = DIRECTORY / "kafka.properties"
GUIDE = Guide(DIRECTORY, VLTAVA)
WAIT = ["--wait", f"{PATIENCE}s"]


def prepare():
    create_stores(DIRECTORY)
    SOURCE.write_text(GUIDE.text("security.protocol=SASL_SSL"))
    (DIRECTORY / "admin.properties").touch()
    GUIDE.run("sudo install")
    for node in "123":
        with (DIRECTORY / f"node{node}.toml").open("a") as config:
            # The copied ACLs would lock out the tests' anonymous clients.
            config.write(GUIDE.text("mirror.sources.dir") + 'super.users = ["User:ANONYMOUS"]\n')
    cluster("restart", DIRECTORY, *"123")


def report(*arguments):
    """The JSON output and the exit status of a command that may fail."""
    ran = subprocess.run([HERE / "cluster", "vltava", *arguments, "--output", "json"], stdout=subprocess.PIPE)
    return json.loads(ran.stdout), ran.returncode


def blockers(*flags, source=SOURCE):
    found, status = report("mirror", "check", source, *flags)
    names = sorted(finding["check"] for finding in found["findings"] if finding["severity"] == "blocker")
    equal(f"exit status with the blockers {names}", status, int(bool(names)))
    return names


def assert_contains(text, *parts):
    equal(f"missing from {text}", [part for part in parts if part not in text], [])


def assert_same_records(topics):
    for topic in topics:
        equal(f"records of {topic}", read(VLTAVA, topic), read(PLAINTEXT, topic))
        equal(f"end of {topic}", log_end(VLTAVA, topic), log_end(PLAINTEXT, topic))


def read_with_every_client(topics):
    logs = []
    for topic in topics:
        records = {record.offset: record.value for record in read(PLAINTEXT, topic)}
        logs.append(Log(topic, records, log_end(PLAINTEXT, topic), has_transactions=topic == "payments"))
    with ThreadPoolExecutor(3) as pool:
        results = pool.map(lambda client: matrix.result(client, VLTAVA.split(",")[0], logs), matrix.CLIENTS)
    outcomes = zip(matrix.CLIENTS, results, strict=True)
    equal("clients that fail", [(client.name, text) for client, text in outcomes if not text.startswith("ok")], [])


def roll_back():
    config = DIRECTORY / "connect.properties"
    config.write_text(f"""
        bootstrap.servers={PLAINTEXT}
        listeners={CONNECT_URL}
        key.converter=org.apache.kafka.connect.json.JsonConverter
        value.converter=org.apache.kafka.connect.json.JsonConverter
        offset.storage.file.filename={DIRECTORY}/connect.offsets
        plugin.discovery=service_load
    """)
    worker = "org.apache.kafka.connect.cli.ConnectStandalone"
    with Program.java(DIRECTORY / "connect.log", TARGET / "connect/jars", worker, config) as connect:
        soon("Kafka Connect", lambda: connect.running() or ask("GET", f"{CONNECT_URL}/connectors"), [])
        GUIDE.run("mirror rollback-plan")
        GUIDE.run("CONNECT_URL=")
        soon("the records in Kafka", lambda: read(PLAINTEXT, "orders"), read(VLTAVA, "orders"))


def follow_guide():
    with Kafka(DIRECTORY / "guide", LATEST) as kafka:
        kafka.start()
        topics = write_all(kafka)
        consume(PLAINTEXT, "billing", "orders", 50, reset="earliest")
        quota = ["--alter", "--entity-type", "users", "--entity-name", "bob", "--add-config", "producer_byte_rate=999"]
        kafka.tool("org.apache.kafka.tools.ConfigCommand", "--bootstrap-server", PLAINTEXT, *quota)
        equal("blockers without ACLs", blockers(), ["no_topics"])
        GUIDE.run("kafka-acls.sh")
        assert_contains(GUIDE.run("mirror check"), "unclean elections", "users to create", "No blockers")
        GUIDE.run("mirror create")
        assert_contains(GUIDE.run("mirror sync-access"), "locks out all other clients")
        assert_contains(vltava("acls", "list") + vltava("quotas", "list"), "User:mirror", "bob", "999")
        GUIDE.run("mirror verify")
        assert_same_records(topics)
        # kafkajs has no codec except gzip, so it cannot read `orders` from Kafka either.
        read_with_every_client(["payments", "prices"])
        GUIDE.run("--group billing")
        equal("offsets after the move", consume(VLTAVA, "billing", "orders", 125), list(range(75, 200)))
        send(producer(PLAINTEXT), "orders", range(200, 210))
        GUIDE.run("mirror promote")
        send(producer(VLTAVA, {"enable.idempotence": True}), "orders", range(210, 220))
        equal("offsets after the promotion", consume(VLTAVA, "billing", "orders", 20), list(range(200, 220)))
        equal("Kafka's own commit", consume(PLAINTEXT, "billing", "orders", 1), [75])
        roll_back()
        GUIDE.run("mirror delete")
    equal("blocks of the guide that did not run", GUIDE.unused, set())


def grant_access(kafka):
    kafka.allow("TOPIC", "*", "READ", "DESCRIBE_CONFIGS")
    kafka.allow("GROUP", "*", "DESCRIBE")
    # This client has one enum for the resources of configs and ACLs, in which the cluster is BROKER.
    kafka.allow("BROKER", "kafka-cluster", "DESCRIBE", "DESCRIBE_CONFIGS")


def move_exactly_once():
    shutil.copy(SOURCE, DIRECTORY / "mirrors/pipeline.properties")
    with Kafka(DIRECTORY / "pipeline", LATEST, size=2) as kafka:
        kafka.start()
        grant_access(kafka)
        exactly_once.move(kafka, VLTAVA, DIRECTORY)


def check_blockers(kafka):
    wrong = DIRECTORY / "wrong.properties"
    wrong.write_text(SOURCE.read_text().replace(PASSWORD, "wrong"))
    equal("blockers with a wrong password", blockers(source=wrong), ["authentication"])
    if kafka.has_zookeeper:
        kafka.create("legacy", configs={"message.format.version": "0.10.2"})
        send(producer(PLAINTEXT), "legacy", [1], headers=None)
        found, _ = report("mirror", "check", SOURCE, "--topics", "legacy")
        assert_contains(str(found["findings"][0]), "blocker", "record_format", "legacy-0: ")
    kafka.create("hanging")
    client = producer(PLAINTEXT, {"transactional.id": "hanging"})
    client.init_transactions(PATIENCE)
    client.begin_transaction()
    send(client, "hanging", [1], timestamp=int(time.time() - 1800) * 1000)
    found, _ = report("mirror", "check", SOURCE, "--topics", "hanging")
    assert_contains(str(found), "of unknown age" if kafka.version == "2.0.1" else "hanging_transactions")
    client.abort_transaction(PATIENCE)


def migrate_from(version):
    name = "v" + version.replace(".", "")
    selection = ["--topics", f"{name}-.*"]
    shutil.copy(SOURCE, DIRECTORY / f"mirrors/{name}.properties")
    with Kafka(DIRECTORY / name, version) as kafka:
        kafka.start()
        kafka.allow("TOPIC", "*", "DESCRIBE")
        topics = write_all(kafka, f"{name}-")
        orders = topics[0]
        consume(PLAINTEXT, name, orders, 50, reset="earliest")
        equal("blockers without Read", blockers(*selection), ["permissions"])
        grant_access(kafka)
        soon("blockers", lambda: blockers(*selection, "--target"), [])
        check_blockers(kafka)
        vltava("mirror", "create", name, *selection)
        send(producer(PLAINTEXT), orders, range(200, 210))
        vltava("mirror", "sync-access", SOURCE)
        vltava("mirror", "status", name, *WAIT)
        found, status = report("mirror", "verify", SOURCE)
        equal(f"exit status with {found}", status, 0)
        equal("verified records", [found["topics"][topic]["identical"] for topic in topics], [185, 50, 12])
        assert_same_records(topics)
        vltava("mirror", "status", name, "--group", name, *WAIT)
        vltava("mirror", "promote", name, "--quiet-period", "1s", *WAIT)
        send(producer(VLTAVA, {"enable.idempotence": True}), orders, range(210, 220))
        equal("offsets after the move", consume(VLTAVA, name, orders, 145), list(range(75, 220)))
        send(producer(PLAINTEXT), orders, [-1])
        found, status = report("mirror", "verify", SOURCE)
        equal("a late write", (status, len(found["topics"][orders]["differences"])), (1, 1))
        vltava("mirror", "delete", name)
    for log in DIRECTORY.glob("node?.log"):
        equal(f"secrets in {log.name}", [each for each in (PASSWORD, STORE_PASSWORD) if each in log.read_text()], [])


def main():
    prepare()
    scenarios = {}
    for version in VERSIONS:
        if version == LATEST:
            scenarios[f"from Kafka {version}: the guide, every client library, and the way back"] = follow_guide
            scenarios[f"from Kafka {version}: exactly-once while brokers of both clusters die"] = move_exactly_once
        else:
            scenarios[f"from Kafka {version}: compacted and transactional topics"] = partial(migrate_from, version)
    selected = {name: run for name, run in scenarios.items() if any(part in name for part in sys.argv[3:] or [""])}
    suite("migrate", "`vltava mirror` with TLS and SCRAM", selected)


if __name__ == "__main__":
    main()
