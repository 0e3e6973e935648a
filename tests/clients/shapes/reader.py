"""reader.py CLIENT ARGUMENT...: the reader that matrix.py describes, for Python's clients and kcat.

Each function imports its own client, because the environment of an old release has no other.
"""

import asyncio
import re
import subprocess
import sys
import time

DEADLINE = time.monotonic() + 30


def is_reading(positions, ends):
    return positions != ends and time.monotonic() < DEADLINE


def print_record(topic, offset, value):
    print("record", topic, offset, (value or b"").hex())


def print_polled(polled):
    for records in polled.values():
        for record in records:
            print_record(record.topic, record.offset, record.value)


def settings_of_kafka_python(bootstrap, fetch_bytes):
    return {
        "bootstrap_servers": bootstrap,
        "max_partition_fetch_bytes": fetch_bytes,
        "fetch_max_wait_ms": 100,
        "auto_offset_reset": "earliest",
        "isolation_level": "read_committed",
    }


def kafka_python(bootstrap, fetch_bytes, ends):
    import kafka

    settings = settings_of_kafka_python(bootstrap, fetch_bytes)
    if kafka.__version__ == "2.0.2":
        del settings["isolation_level"]
    consumer = kafka.KafkaConsumer(**settings)
    partitions = [kafka.TopicPartition(topic, 0) for topic in ends]
    consumer.assign(partitions)
    positions = {}
    while is_reading(positions, ends):
        print_polled(consumer.poll(100))
        positions = {partition.topic: consumer.position(partition) for partition in partitions}
    consumer.close()
    return positions


async def aiokafka(bootstrap, fetch_bytes, ends):
    from aiokafka import AIOKafkaConsumer, TopicPartition

    async with AIOKafkaConsumer(**settings_of_kafka_python(bootstrap, fetch_bytes)) as consumer:
        partitions = [TopicPartition(topic, 0) for topic in ends]
        consumer.assign(partitions)
        positions = {}
        while is_reading(positions, ends):
            print_polled(await consumer.getmany(timeout_ms=100))
            positions = {partition.topic: await consumer.position(partition) for partition in partitions}
    return positions


def confluent(bootstrap, fetch_bytes, ends):
    from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, TopicPartition

    settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True}
    consumer = Consumer({"bootstrap.servers": bootstrap, "max.partition.fetch.bytes": fetch_bytes, **settings})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING) for topic in ends])
    positions = {}
    while is_reading(positions, ends):
        for message in consumer.consume(500, 0.1):
            if not message.error():
                print_record(message.topic(), message.offset(), message.value())
            elif message.error().code() == KafkaError._PARTITION_EOF:
                positions[message.topic()] = message.offset()
            else:
                raise KafkaException(message.error())
    consumer.close()
    return positions


def kcat(bootstrap, fetch_bytes, ends):
    settings = ["-X", f"max.partition.fetch.bytes={fetch_bytes}", "-X", "fetch.wait.max.ms=20"]
    positions = {}
    for topic in ends:
        command = ["kcat", "-C", "-b", bootstrap, "-t", topic, "-o", "beginning", "-e", "-f", "%o %s\n", *settings]
        ran = subprocess.run(command, capture_output=True, check=True, timeout=30)
        for offset, value in map(bytes.split, ran.stdout.splitlines()):
            print_record(topic, int(offset), value)
        positions[topic] = int(re.search(rb"Reached end of topic .* at offset (\d+)", ran.stderr)[1])
    return positions


READERS = {
    "kafka-python": kafka_python,
    "aiokafka": lambda *arguments: asyncio.run(aiokafka(*arguments)),
    "confluent": confluent,
    "kcat": kcat,
}


def main(client, bootstrap, fetch_bytes, *logs):
    ends = {topic: int(end) for topic, end, _ in (log.split(":") for log in logs)}
    for topic, position in READERS[client](bootstrap, int(fetch_bytes), ends).items():
        print("position", topic, position)


if __name__ == "__main__":
    main(*sys.argv[1:])
