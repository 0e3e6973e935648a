"""Produces three orders, then consumes three in a consumer group with at-least-once delivery."""

import sys
import time

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

ITEMS = ["tea", "milk", "bread"]
TIMEOUT_SECONDS = 60


def check_delivery(error: KafkaError | None, _message: Message) -> None:
    if error is not None:
        raise KafkaException(error)


def produce(servers: str, topic: str) -> None:
    # librdkafka disables idempotence by default, and hashes keys differently from the Java client.
    producer = Producer({"bootstrap.servers": servers, "enable.idempotence": True, "partitioner": "murmur2_random"})
    for item in ITEMS:
        producer.produce(topic, key="alice", value=item, on_delivery=check_delivery)
    if producer.flush(TIMEOUT_SECONDS) > 0:
        raise TimeoutError("some orders were not acknowledged")
    print(f"produced {len(ITEMS)} orders")


def consume(servers: str, topic: str) -> None:
    consumer = Consumer(
        {
            "bootstrap.servers": servers,
            "group.id": "billing",
            "group.protocol": "consumer",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
        }
    )
    try:
        consumer.subscribe([topic])
        deadline = time.monotonic() + TIMEOUT_SECONDS
        consumed = 0
        while consumed < len(ITEMS):
            if time.monotonic() > deadline:
                raise TimeoutError("the orders did not arrive")
            message = consumer.poll(1)
            if message is None:
                continue
            if message.error() is not None:
                raise KafkaException(message.error())
            key = (message.key() or b"").decode()
            value = (message.value() or b"").decode()
            print(f"offset {message.offset()}: {key} ordered {value}")
            # Committing after processing means that a crash repeats an order instead of losing it.
            consumer.commit(message=message, asynchronous=False)
            consumed += 1
    finally:
        consumer.close()


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit("usage: orders.py BOOTSTRAP_SERVERS TOPIC")
    produce(sys.argv[1], sys.argv[2])
    consume(sys.argv[1], sys.argv[2])
