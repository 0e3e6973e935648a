"""The librdkafka probe; clients.py describes the interface. `transact` prints each transaction's milliseconds."""

import sys
import time

from confluent_kafka import Consumer, Producer, TopicPartition


def produce(config: dict[str, str], topic: str, _partitions: int) -> None:
    def check_delivery(error: object, _message: object) -> None:
        if error:
            sys.exit(f"a record was not delivered: {error}")

    producer = Producer(config)
    for line in sys.stdin:
        partition, value = line.split()
        producer.produce(topic, value, partition=int(partition), on_delivery=check_delivery)
        producer.poll(0)
    producer.flush()


def consume(config: dict[str, str], topic: str, partitions: int) -> None:
    consumer = Consumer(config | {"group.id": "probe", "enable.auto.commit": "false"})
    consumer.assign([TopicPartition(topic, partition, 0) for partition in range(partitions)])
    while True:
        message = consumer.poll()
        if message.error():
            sys.exit(f"the consumer failed: {message.error()}")
        print(message.partition(), message.offset(), message.value().decode(), flush=True)


def transact(config: dict[str, str], topic: str, partitions: int) -> None:
    producer = Producer(config | {"transactional.id": "probe"})
    producer.init_transactions(60)
    for _ in range(21):
        began = time.monotonic()
        producer.begin_transaction()
        for partition in range(partitions):
            producer.produce(topic, "payment", partition=partition)
        producer.commit_transaction(60)
        print(1000 * (time.monotonic() - began))


if __name__ == "__main__":
    action, servers, topic, partitions, *properties = sys.argv[1:]
    config = {"bootstrap.servers": servers} | dict(setting.split("=") for setting in properties)
    {"produce": produce, "consume": consume, "transact": transact}[action](config, topic, int(partitions))
