"""Prints the values of the topic NAME in the group NAME, until SIGTERM: kafka_member.py SERVERS PROTOCOL NAME"""

import signal
import sys
import threading

from confluent_kafka import Consumer

servers, protocol, name = sys.argv[1:]
stopped = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopped.set())
consumer = Consumer(
    {"bootstrap.servers": servers, "group.id": name, "group.protocol": protocol, "auto.offset.reset": "earliest"}
)
consumer.subscribe([name])
while not stopped.is_set():
    if (message := consumer.poll(0.2)) is not None:
        assert not message.error(), message.error()
        print(message.value().decode(), flush=True)
consumer.close()
