"""Calls librdkafka on behalf of the chaos tool."""

from __future__ import annotations

import os
import sys
from concurrent import futures
from functools import partial

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer, TopicPartition, libversion
from session import POLL_RECORDS_MAX, POLL_SECONDS, Session, decode, parse_offsets, parse_properties, serve

LOOKUP_SECONDS = 30
# Earlier releases apply auto.offset.reset with version 0 of ListOffsets, which Kafka 4 has removed.
CAN_RESET_OFFSETS = libversion()[1] >= 0x01080200


class LibrdkafkaSession(Session):
    producer: Producer
    consumer: Consumer
    # flush() raises a fatal error without the usual wrapper.
    library_errors = (KafkaException, KafkaError)  # type: ignore[assignment]

    def setup(self) -> None:
        super().setup()
        self.committed_indexes: set[int] = set()

    def report(self, error: BaseException) -> None:
        if isinstance(error, KafkaException):
            self.emit("retriable" if error.args[0].retriable() else "failed", error.args[0])
        else:
            self.emit("failed", error)

    def finish(self) -> None:
        # Callbacks refer to the session, so the clients would otherwise live until the next garbage collection.
        if hasattr(self, "producer"):
            del self.producer
        if hasattr(self, "consumer"):
            self.consumer.close()
        super().finish()

    def do_open(self, topic: str, *properties: str) -> None:
        self.topic = topic
        config = parse_properties(properties)
        if os.environ.get("VLTAVA_CLIENT_DEBUG"):
            config["debug"] = "eos,msg,cgrp"
        if "metadata.max.age.ms" in config:
            config["topic.metadata.refresh.interval.ms"] = config.pop("metadata.max.age.ms")
        if "enable.idempotence" in config:
            self.producer = Producer(config)
        if "group.id" in config:
            self.consumer = Consumer(config)
            self.consumer.subscribe([topic], on_assign=self.on_assign, on_revoke=self.on_rebalance)

    def do_assign(self, topic: str, *properties: str) -> None:
        self.do_attach(topic, *properties, "group.id=unused", "enable.auto.commit=false")
        self.consumer.assign([TopicPartition(topic, 0, 0)])

    def do_attach(self, topic: str, *properties: str) -> None:
        self.topic = topic
        self.consumer = Consumer(parse_properties(properties))

    def do_send(self, number: str, topic: str, partition: str, value: str) -> None:
        on_delivery = partial(self.on_delivery, number)
        self.producer.produce(topic, decode(value), partition=int(partition), on_delivery=on_delivery)
        self.producer.poll(0)

    def do_send_keyed(self, number: str, topic: str, value: str) -> None:
        self.producer.produce(topic, decode(value), decode(value), on_delivery=partial(self.on_delivery, number))
        self.producer.poll(0)

    def do_flush(self) -> None:
        self.producer.flush()

    def do_init(self) -> None:
        self.producer.init_transactions()

    def do_begin(self) -> None:
        self.producer.begin_transaction()

    def do_send_offsets(self, *offsets: str) -> None:
        # While this call waits for a connection to the group's coordinator, librdkafka applies no timeout, and it can
        # sleep until any other connection changes its state.
        group = self.consumer.consumer_group_metadata()
        send = self.producer.send_offsets_to_transaction
        call = futures.ThreadPoolExecutor(1).submit(send, self.positions(offsets), group)
        try:
            call.result(LOOKUP_SECONDS)
        except futures.TimeoutError:
            raise KafkaException(KafkaError(KafkaError._TIMED_OUT, "the call did not return")) from None

    def do_commit(self) -> None:
        self.producer.commit_transaction()

    def do_abort(self) -> None:
        self.producer.abort_transaction()

    def do_poll(self) -> None:
        for count in range(POLL_RECORDS_MAX):
            message = self.consumer.poll(0 if count else POLL_SECONDS)
            if message is None:
                return
            error = message.error()
            if error is None:
                self.emit_record(message.partition(), message.offset(), message.value())
            elif self.is_strict or error.fatal() or error.code() == KafkaError._FATAL:
                raise KafkaException(error)
            else:
                print("poll:", error, file=sys.stderr)

    def do_commit_offsets(self, *offsets: str) -> None:
        checked(self.consumer.commit(offsets=self.positions(offsets), asynchronous=False))
        self.committed_indexes.update(parse_offsets(offsets))

    def do_fetch_offsets(self, *indexes: str) -> None:
        for found in self.committed([TopicPartition(self.topic, int(index)) for index in indexes]):
            self.emit("offset", found.partition, found.offset)

    def do_rewind(self) -> None:
        for found in self.committed(self.consumer.assignment()):
            self.consumer.seek(found)

    def on_delivery(self, number: str, error: KafkaError | None, message: Message) -> None:
        if error is not None:
            self.emit("undelivered", number, error)
        else:
            self.emit("delivered", number, -1 if message.offset() is None else message.offset())

    def on_assign(self, consumer: Consumer, partitions: list[TopicPartition]) -> None:
        self.on_rebalance(consumer, partitions)
        if not CAN_RESET_OFFSETS:
            for assigned in partitions:
                if assigned.partition not in self.committed_indexes:
                    assigned.offset = 0
            consumer.assign(partitions)

    def on_rebalance(self, _: Consumer, partitions: list[TopicPartition]) -> None:
        for moved in partitions:
            self.emit("rebalanced", moved.partition)

    def positions(self, offsets: tuple[str, ...]) -> list[TopicPartition]:
        return [TopicPartition(self.topic, index, offset) for index, offset in parse_offsets(offsets).items()]

    def committed(self, partitions: list[TopicPartition]) -> list[TopicPartition]:
        return checked(self.consumer.committed(partitions, LOOKUP_SECONDS)) if partitions else []


def checked(partitions: list[TopicPartition]) -> list[TopicPartition]:
    for partition in partitions:
        if partition.error is not None:
            raise KafkaException(partition.error)
    return partitions


serve(LibrdkafkaSession)
