"""Writes logs with gaps to Kafka, and reads either cluster with a client that shares no code with the mirror."""

import time
from contextlib import closing
from typing import NamedTuple

from brokers import PLAINTEXT, results
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from programs import PATIENCE, equal, soon


class Record(NamedTuple):
    offset: int
    timestamp: tuple
    key: bytes
    value: bytes
    headers: list


def consumer(servers, group="reader", settings=None):
    defaults = {"enable.auto.commit": False, "auto.offset.reset": "error", "fetch.wait.max.ms": 50, "log_level": 0}
    return closing(Consumer({"bootstrap.servers": servers, "group.id": group, **defaults, **(settings or {})}))


def producer(servers, settings=None):
    return Producer({"bootstrap.servers": servers, "log_level": 0, **(settings or {})})


def send(client, topic, numbers, key=str, **options):
    errors = []
    options = {"headers": {"origin": b"test"}, "on_delivery": lambda error, _: errors.append(error), **options}
    for number in numbers:
        client.produce(topic, str(number), key(number), **options)
    client.flush(PATIENCE)
    equal(f"delivery errors in {topic}", errors, [None] * len(numbers))


def read(servers, topic, partition=0):
    records = []
    with consumer(servers, settings={"enable.partition.eof": True}) as client:
        client.assign([TopicPartition(topic, partition, OFFSET_BEGINNING)])
        while (message := client.poll(PATIENCE)) is not None:
            if message.error():
                equal(f"the error in {topic}", message.error().code(), KafkaError._PARTITION_EOF)
                return records
            fields = message.offset(), message.timestamp(), message.key(), message.value(), message.headers()
            records.append(Record(*fields))
    raise AssertionError(f"{topic} at {servers} stalls after {len(records)} records")


def log_end(servers, topic):
    with consumer(servers) as client:
        return client.get_watermark_offsets(TopicPartition(topic, 0), PATIENCE)[1]


def consume(servers, group, topic, count, reset="error"):
    """Joins the group, and commits after `count` records. Returns their offsets."""
    with consumer(servers, group, {"auto.offset.reset": reset}) as client:
        client.subscribe([topic])
        messages = client.consume(count, PATIENCE)
        equal(f"errors of {group}", [message.error() for message in messages], [None] * count)
        client.commit(messages[-1], asynchronous=False)
        return [message.offset() for message in messages]


def write_trimmed(kafka, topic):
    """Offsets 25 to 199, in every codec. The log starts in the middle of a batch."""
    kafka.create(topic, configs={"retention.ms": "86400000", "unclean.leader.election.enable": "true"})
    for index, codec in enumerate(["gzip", "snappy", "lz4", "zstd", "none"]):
        client = producer(PLAINTEXT, {"compression.type": codec, "enable.idempotence": True, "linger.ms": 100})
        send(client, topic, range(40 * index, 40 * index + 40))
    results(kafka.admin.delete_records([TopicPartition(topic, 0, 25)]))


def write_transactions(kafka, topic):
    """Interleaves committed and aborted transactions. The log begins and ends with an aborted one."""
    kafka.create(topic, configs={"message.timestamp.type": "LogAppendTime"})
    aborter, committer = (producer(PLAINTEXT, {"transactional.id": f"{topic}-{name}"}) for name in "ac")
    for client in aborter, committer:
        client.init_transactions(PATIENCE)
    for start in range(0, 50, 10):
        aborter.begin_transaction()
        committer.begin_transaction()
        send(aborter, topic, [-1] * 5)
        send(committer, topic, range(start, start + 10))
        send(aborter, topic, [-1] * 5)
        committer.commit_transaction(PATIENCE)
        aborter.abort_transaction(PATIENCE)
    soon("the last marker", lambda: log_end(PLAINTEXT, topic), 110)


def write_compacted(kafka, topic):
    """Kafka's cleaner leaves gaps inside and between batches, and an empty batch for the first producer."""
    kafka.create(topic, configs={"cleanup.policy": "compact", "segment.ms": "60000", "min.cleanable.dirty.ratio": "0"})
    past = int(time.time() * 1000) - 600_000
    for numbers in range(50), range(50, 100):
        client = producer(PLAINTEXT, {"enable.idempotence": True, "compression.type": "gzip"})
        send(client, topic, numbers, key=lambda number: str(60 if number == 60 else number % 10), timestamp=past)
    # A current timestamp rolls the segment.
    send(client, topic, [100])
    soon("Kafka's compaction", lambda: len(read(PLAINTEXT, topic)), 12)


def write_all(kafka, prefix=""):
    topics = [prefix + name for name in ("orders", "payments", "prices")]
    for write, topic in zip((write_trimmed, write_transactions, write_compacted), topics, strict=True):
        write(kafka, topic)
    return topics
