"""Moves from Apache Kafka to Vltava while both are in use: migrate.py BOOTSTRAP DIR.

MirrorMaker copies topics, configs and the offsets of groups, with the very configuration that docs/operating/mirrormaker.md shows. One program
writes all the time, and another reads. The reader changes over first, then the writer, and the reader must miss nothing.
"""
import json
import sys
import threading
import time
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import (AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, ConfigSource, NewTopic,
                                   ResourceType)

sys.path.append(str(Path(__file__).resolve().parents[1]))
from programs import PORT, TARGET, Program, equal, shown, soon, suite, version, vltava  # noqa: E402

VLTAVA, FOLDER = sys.argv[1], Path(sys.argv[2])
BROKER, CONNECT = TARGET / "java/4.4.0/jars", TARGET / "connect/jars"
KAFKA = f"127.0.0.1:{PORT}"
TOPIC, PARTITIONS = "orders", 4
GROUPS = {"billing": "classic", "shipping": "consumer"}  # and the protocol of each
PRICES, TIME = [("a", "1"), ("b", "2"), ("a", "3"), ("b", None)], 1234567890123
# Seconds instead of minutes between two looks at the source.
HURRY = """
refresh.topics.interval.seconds = 2
refresh.groups.interval.seconds = 2
sync.topic.configs.interval.seconds = 2
emit.checkpoints.interval.seconds = 1
sync.group.offsets.interval.seconds = 1
offset.flush.interval.ms = 1000
"""


def kafka() -> Program:
    """One broker of Apache Kafka, which is its own controller."""
    config = FOLDER / "kafka.properties"
    config.write_text(f"""process.roles=broker,controller
node.id=1
log.dirs={FOLDER}/kafka
controller.quorum.voters=1@127.0.0.1:{PORT + 1}
listeners=PLAINTEXT://{KAFKA},CONTROLLER://127.0.0.1:{PORT + 1}
controller.listener.names=CONTROLLER
offsets.topic.replication.factor=1
offsets.topic.num.partitions=5
group.initial.rebalance.delay.ms=0
""")
    format_ = Program.java(FOLDER / "format.log", BROKER, "kafka.tools.StorageTool", "format", "--cluster-id", "AAAAAAAAQACAAAAAAAAAAA",
                           "--config", config)
    with format_:
        equal("exit status of Kafka's format command", format_.process.wait(60), 0)
    return Program.java(FOLDER / "kafka.log", BROKER, "kafka.Kafka", config)


def mirror() -> Program:
    """MirrorMaker with the file that the page shows, for these clusters."""
    here = {"kafka.bootstrap.servers": KAFKA, "vltava.bootstrap.servers": VLTAVA}
    config = FOLDER / "mirror.properties"
    config.write_text(shown("operating/mirrormaker.md", "clusters = kafka, vltava", here) + HURRY)
    return Program.java(FOLDER / "mirror.log", CONNECT, "org.apache.kafka.connect.mirror.MirrorMaker", config)


class Writer:
    """Writes numbers all the time, each in the partition of its key."""

    def __init__(self) -> None:
        self.sent, self.failed = 0, []

    def begin(self, bootstrap: str) -> None:
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.write, args=[bootstrap])
        self.thread.start()

    def write(self, bootstrap: str) -> None:
        producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})
        while not self.done.is_set():
            for _ in range(10):
                number = self.sent
                producer.produce(TOPIC, str(number), str(number % 100), number % PARTITIONS,
                                 on_delivery=lambda error, _: self.failed.append(error) if error else None)
                self.sent += 1
            producer.poll(0)
            time.sleep(0.01)
        if left := producer.flush(30):
            self.failed.append(f"{left} records are not acknowledged")

    def end(self) -> None:
        self.done.set()
        self.thread.join()
        equal("what the writer met", self.failed, [])


class Reader:
    """A member of a group, as programs write it: it reads, does its work, commits."""

    def __init__(self, group: str) -> None:
        self.group, self.seen, self.failed = group, [], []

    def begin(self, bootstrap: str, without_offset: str) -> None:
        self.done = threading.Event()
        self.thread = threading.Thread(target=self.read, args=[bootstrap, without_offset])
        self.thread.start()

    def read(self, bootstrap: str, without_offset: str) -> None:
        consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": self.group, "group.protocol": GROUPS[self.group],
                             "enable.auto.commit": False, "auto.offset.reset": without_offset})
        consumer.subscribe([TOPIC])
        try:
            while not self.done.is_set():
                messages = consumer.consume(500, 0.1)
                for message in messages:
                    if message.error():
                        raise AssertionError(f"at {bootstrap}: {message.error()}")
                    self.seen.append(int(message.value()))
                if messages:
                    consumer.commit(asynchronous=False)
        except Exception as error:  # told where somebody waits
            self.failed.append(error)
        finally:
            consumer.close()

    def up_to(self, number: int) -> None:
        """Waits until it has read a number that is at least as high."""
        soon(f"the last numbers that {self.group} has read", lambda: self.failed or sorted(self.seen[-1000:])[-3:],
             lambda found: self.failed or found[-1:] >= [number])
        equal("what the reader met", self.failed, [])

    def end(self) -> None:
        self.done.set()
        self.thread.join()
        equal("what the reader met", self.failed, [])


def results(futures: dict[Any, Any]) -> list[Any]:
    """Those of an administrator's requests."""
    return [future.result() for future in futures.values()]


def configs(cluster: AdminClient, topic: str) -> dict[str, str]:
    """Those that were set for the topic."""
    [all_] = results(cluster.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]))
    return {name: entry.value for name, entry in all_.items() if entry.source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value}


def committed(cluster: AdminClient, group: str) -> list[int]:
    """The partitions in which the group has an offset."""
    [found] = results(cluster.list_consumer_group_offsets([ConsumerGroupTopicPartitions(group)]))
    return sorted(at.partition for at in found.topic_partitions if at.offset >= 0)


def ends() -> dict[int, int]:
    """The last offset of each partition in Kafka."""
    consumer = Consumer({"bootstrap.servers": KAFKA, "group.id": "nobody"})
    try:
        return {partition: consumer.get_watermark_offsets(TopicPartition(TOPIC, partition), 10)[1] - 1 for partition in range(PARTITIONS)}
    finally:
        consumer.close()


def noted() -> dict[int, int]:
    """Up to which offsets in Kafka MirrorMaker has copied, as it notes it."""
    found = {}
    for line in vltava("consume", "mm2-offsets.kafka.internal", "--from-beginning", "--to-end", "--print-key").splitlines():
        key, value = (json.loads(part) for part in line.split("\t"))
        if key[0] == "MirrorSourceConnector" and key[1]["topic"] == TOPIC:
            found[key[1]["partition"]] = value["offset"]
    return found


def copied(source: AdminClient, target: AdminClient) -> None:
    """Topics are the same on both sides: partitions, configs, also those that change, and records with all that they have."""
    soon("the topics", lambda: {"prices", TOPIC} <= set(target.list_topics(timeout=10).topics))
    equal("partitions", len(target.list_topics(timeout=10).topics[TOPIC].partitions), PARTITIONS)
    longer = ConfigEntry("retention.ms", "172800000", incremental_operation=AlterConfigOpType.SET)
    results(source.incremental_alter_configs([ConfigResource(ResourceType.TOPIC, TOPIC, incremental_configs=[longer])]))
    soon("configs of prices", lambda: configs(target, "prices"), {"cleanup.policy": "compact"})
    soon(f"configs of {TOPIC}", lambda: configs(target, TOPIC), {"max.message.bytes": "2000000", "retention.ms": "172800000"})
    shown = ["--print-key", "--print-timestamp", "--print-headers"]
    soon("records of prices", lambda: vltava("consume", "prices", "--from-beginning", "--to-end", *shown).splitlines(),
         [f"CreateTime:{TIME + at}\tfrom:kafka\t{key}\t{value or 'null'}" for at, (key, value) in enumerate(PRICES)])


def missed(reader: Reader, sent: int) -> None:
    """That it has missed nothing, and read little twice."""
    equal(f"numbers that {reader.group} missed", sorted(set(range(sent)) - set(reader.seen))[:10], [])
    for partition in range(PARTITIONS):
        first_seen = list(dict.fromkeys(number for number in reader.seen if number % PARTITIONS == partition))
        equal(f"order in partition {partition}", first_seen == sorted(first_seen), True)
    again = len(reader.seen) - sent
    print(f"{reader.group}: {sent} records, {again} of them read twice", file=sys.stderr)
    equal("only the last ones before the change are read twice", again < 500 * PARTITIONS, True)


def move() -> None:
    writer, readers = Writer(), [Reader(group) for group in GROUPS]

    def up_to(number: int) -> None:
        for reader in readers:
            reader.up_to(number)

    with kafka() as broker:
        soon("Kafka's broker", lambda: broker.running() or "Kafka Server started" in broker.log.read_text())
        source, target = (AdminClient({"bootstrap.servers": servers, "log_level": 0}) for servers in (KAFKA, VLTAVA))
        results(source.create_topics([
            NewTopic(TOPIC, PARTITIONS, 1, config={"retention.ms": "86400000", "max.message.bytes": "2000000"}),
            NewTopic("prices", 1, 1, config={"cleanup.policy": "compact"}),
        ]))
        producer = Producer({"bootstrap.servers": KAFKA})
        for at, (key, value) in enumerate(PRICES):
            producer.produce("prices", value, key, headers={"from": b"kafka"}, timestamp=TIME + at)
        equal("records that are not acknowledged", producer.flush(30), 0)
        writer.begin(KAFKA)
        for reader in readers:
            reader.begin(KAFKA, "earliest")
        up_to(1000)
        # From now on a record has another offset in Vltava than in Kafka.
        results(source.delete_records([TopicPartition(TOPIC, partition, 100 + partition) for partition in range(PARTITIONS)]))
        with mirror():
            copied(source, target)
            up_to(writer.sent)
            for reader in readers:
                reader.end()
            soon("partitions in which the groups have an offset", lambda: [committed(target, group) for group in GROUPS],
                 [list(range(PARTITIONS))] * len(GROUPS))
            time.sleep(3)  # whoever does not wait for MirrorMaker's last look reads more records once more
            for reader in readers:
                reader.begin(VLTAVA, "error")
            up_to(writer.sent)
            writer.end()
            soon("up to where MirrorMaker has copied", noted, ends())
            writer.begin(VLTAVA)
            up_to(writer.sent)
    up_to(writer.sent)
    writer.end()
    up_to(writer.sent - 1)
    for reader in readers:
        reader.end()
        missed(reader, writer.sent)


suite("mirrormaker", f"MirrorMaker {version(CONNECT, 'connect-mirror')}", {f"from Kafka {version(BROKER, 'kafka_2.13')}, with clients on both clusters": move})
