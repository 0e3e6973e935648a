"""Calls librdkafka on behalf of the chaos tool. tests/chaos/src/clients/session.rs defines the protocol."""

import os
import socketserver
import sys
import threading
from base64 import b64decode, b64encode
from concurrent import futures
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition

POLL_SECONDS = 0.2
POLL_RECORDS_MAX = 500
LOOKUP_SECONDS = 30


class Session(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True
    topic: str
    producer: Producer
    consumer: Consumer
    is_strict = False

    def handle(self) -> None:
        self.lines: list[str] = []
        for line in self.rfile:
            try:
                self.execute(line.decode().split())
                self.emit("ok")
            except KafkaException as exception:
                error = exception.args[0]
                self.emit("retriable" if error.retriable() else "failed", error)
            # flush() raises a fatal error without the usual wrapper.
            except KafkaError as error:  # type: ignore[misc]
                self.emit("failed", error)
            self.wfile.write("".join(self.lines).encode())
            self.lines.clear()

    def finish(self) -> None:
        # Callbacks refer to the session, so the clients would otherwise live until the next garbage collection.
        if hasattr(self, "producer"):
            del self.producer
        if hasattr(self, "consumer"):
            self.consumer.close()
        super().finish()

    def emit(self, *words: object) -> None:
        self.lines.append(" ".join(map(str, words)).replace("\n", " ") + "\n")

    def execute(self, words: list[str]) -> None:
        match words:
            case ["open", topic, *properties]:
                self.topic = topic
                self.open(dict(pair.split("=", 1) for pair in properties))
            case ["assign", topic, *properties]:
                properties += ["group.id=unused", "enable.auto.commit=false"]
                self.consumer = Consumer(dict(pair.split("=", 1) for pair in properties))
                self.consumer.assign([TopicPartition(topic, 0, 0)])
            case ["strict"]:
                self.is_strict = True
            case ["send", number, topic, partition, value]:
                on_delivery = partial(self.on_delivery, number)
                self.producer.produce(topic, b64decode(value), partition=int(partition), on_delivery=on_delivery)
                self.producer.poll(0)
            case ["flush"]:
                self.producer.flush()
            case ["init"]:
                self.producer.init_transactions()
            case ["begin"]:
                self.producer.begin_transaction()
            case ["send-offsets", *offsets]:
                self.send_offsets(self.parse(offsets))
            case ["commit"]:
                self.producer.commit_transaction()
            case ["abort"]:
                self.producer.abort_transaction()
            case ["poll"]:
                self.poll()
            case ["commit-offsets", *offsets]:
                checked(self.consumer.commit(offsets=self.parse(offsets), asynchronous=False))
            case ["fetch-offsets", *indexes]:
                for found in self.committed([TopicPartition(self.topic, int(index)) for index in indexes]):
                    self.emit("offset", found.partition, found.offset)
            case ["rewind"]:
                for found in self.committed(self.consumer.assignment()):
                    self.consumer.seek(found)
            case _:
                raise ValueError(f"unknown command: {words}")

    def open(self, config: dict[str, str]) -> None:
        if os.environ.get("VLTAVA_CLIENT_DEBUG"):
            config["debug"] = "eos,msg,cgrp"
        if "enable.idempotence" in config:
            self.producer = Producer(config)
        if "group.id" in config:
            self.consumer = Consumer(config)
            self.consumer.subscribe([self.topic], on_assign=self.on_rebalance, on_revoke=self.on_rebalance)

    def send_offsets(self, offsets: list[TopicPartition]) -> None:
        # While this call waits for a connection to the group's coordinator, librdkafka applies no timeout, and it can
        # sleep until any other connection changes its state.
        group = self.consumer.consumer_group_metadata()
        call = futures.ThreadPoolExecutor(1).submit(self.producer.send_offsets_to_transaction, offsets, group)
        try:
            call.result(LOOKUP_SECONDS)
        except futures.TimeoutError:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, "the call did not return")) from None

    def on_delivery(self, number: str, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            self.emit("undelivered", number, error)
        else:
            self.emit("delivered", number, -1 if message.offset() is None else message.offset())

    def on_rebalance(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        for moved in partitions:
            self.emit("rebalanced", moved.partition)

    def poll(self) -> None:
        for count in range(POLL_RECORDS_MAX):
            message = self.consumer.poll(0 if count else POLL_SECONDS)
            if message is None:
                return
            error = message.error()
            if error is None:
                self.emit("record", message.partition(), message.offset(), b64encode(message.value() or b"").decode())
            elif self.is_strict or error.fatal() or error.code() == KafkaError._FATAL:
                raise KafkaException(error)
            else:
                print("poll:", error, file=sys.stderr)

    def parse(self, offsets: list[str]) -> list[TopicPartition]:
        pairs = (pair.split("=") for pair in offsets)
        return [TopicPartition(self.topic, int(index), int(offset)) for index, offset in pairs]

    def committed(self, partitions: list[TopicPartition]) -> list[TopicPartition]:
        return checked(self.consumer.committed(partitions, LOOKUP_SECONDS)) if partitions else []


def checked(partitions: list[TopicPartition]) -> list[TopicPartition]:
    for partition in partitions:
        if partition.error is not None:
            raise KafkaException(partition.error)
    return partitions


class Server(socketserver.ThreadingTCPServer):
    request_queue_size = 64


server = Server(("127.0.0.1", 0), Session)
threading.Thread(target=server.serve_forever).start()
print(server.server_address[1], flush=True)
sys.stdin.read()
# A normal exit would wait for clients whose cluster is gone.
os._exit(0)
