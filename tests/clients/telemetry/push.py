"""push.py BOOTSTRAP CLIENT_ID [NAME=VALUE...]: runs a librdkafka producer and consumer until its parent exits."""

import os
import sys

from confluent_kafka import Consumer, Producer


def main(bootstrap: str, client_id: str, *properties: str) -> None:
    """Produces and consumes a few records per second."""
    parent = os.getppid()
    config = {"bootstrap.servers": bootstrap, "client.id": client_id}
    config.update(item.partition("=")[::2] for item in properties)
    producer = Producer({**config})
    consumer = Consumer({**config, "group.id": client_id})
    consumer.subscribe(["orders"])
    while os.getppid() == parent:
        producer.produce("orders", b"order")
        producer.poll(0)
        consumer.consume(1000, 0.5)
    # Closing the clients would wait for brokers that are gone.
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
