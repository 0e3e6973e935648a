"""Calls aiokafka on behalf of the chaos tool. All clients share one event loop."""

import asyncio
import logging
import os
import ssl
import threading
from typing import Any

from aiokafka import (  # type: ignore[import-untyped]
    AIOKafkaConsumer,
    AIOKafkaProducer,
    ConsumerRebalanceListener,
    TopicPartition,
)
from python_options import consumer_options, producer_options
from session import POLL_SECONDS, Session, decode, parse_offsets, parse_properties, serve

LOOP = asyncio.new_event_loop()


class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
    def __init__(self, session: Session) -> None:
        self.session = session

    def on_partitions_assigned(self, partitions: set[TopicPartition]) -> None:
        for moved in partitions:
            self.session.emit("rebalanced", moved.partition)

    def on_partitions_revoked(self, partitions: set[TopicPartition]) -> None:
        self.on_partitions_assigned(partitions)


class AiokafkaSession(Session):
    producer: AIOKafkaProducer
    consumer: AIOKafkaConsumer

    def setup(self) -> None:
        super().setup()
        self.deliveries: dict[str, asyncio.Future[Any]] = {}

    def complete(self, result: object) -> None:
        if asyncio.iscoroutine(result):
            asyncio.run_coroutine_threadsafe(result, LOOP).result()

    def finish(self) -> None:
        if hasattr(self, "producer"):
            self.complete(self.producer.stop())
        if hasattr(self, "consumer"):
            self.complete(self.consumer.stop())
        super().finish()

    async def do_open(self, topic: str, *properties: str) -> None:
        config = parse_properties(properties)
        if "group.id" in config:
            await self.start_consumer(topic, config)
            self.consumer.subscribe([topic], listener=Listener(self))
        else:
            self.producer = AIOKafkaProducer(**producer_options(config), ssl_context=tls(config))
            await self.producer.start()

    async def do_attach(self, topic: str, *properties: str) -> None:
        await self.start_consumer(topic, parse_properties(properties))
        # It commits only the offsets of assigned partitions.
        self.consumer.assign([TopicPartition(topic, 0)])
        self.consumer.pause(TopicPartition(topic, 0))

    async def start_consumer(self, topic: str, config: dict[str, str]) -> None:
        self.topic = topic
        self.consumer = AIOKafkaConsumer(**consumer_options(config), ssl_context=tls(config))
        await self.consumer.start()

    async def do_send_keyed(self, number: str, topic: str, value: str) -> None:
        self.deliveries[number] = await self.producer.send(topic, key=decode(value), value=decode(value))

    async def do_flush(self) -> None:
        for number in list(self.deliveries):
            try:
                written = await self.deliveries.pop(number)
                self.emit("delivered", number, written.offset)
            except Exception as error:
                self.emit("undelivered", number, repr(error))

    def do_init(self) -> None:
        """Starting the producer has initialized its transactions."""

    async def do_begin(self) -> None:
        await self.producer.begin_transaction()

    async def do_commit(self) -> None:
        await self.producer.commit_transaction()

    async def do_abort(self) -> None:
        await self.producer.abort_transaction()

    async def do_poll(self) -> None:
        for records in (await self.consumer.getmany(timeout_ms=POLL_SECONDS * 1000)).values():
            for record in records:
                self.emit_record(record.partition, record.offset, record.value)

    async def do_commit_offsets(self, *offsets: str) -> None:
        positions = parse_offsets(offsets).items()
        await self.consumer.commit({TopicPartition(self.topic, index): offset for index, offset in positions})

    async def do_fetch_offsets(self, *indexes: str) -> None:
        for index in indexes:
            offset = await self.consumer.committed(TopicPartition(self.topic, int(index)))
            self.emit("offset", index, -1 if offset is None else offset)


def tls(config: dict[str, str]) -> ssl.SSLContext:
    return ssl.create_default_context(cafile=config["ssl.ca.location"])


level = logging.DEBUG if os.environ.get("VLTAVA_CLIENT_DEBUG") else logging.WARNING
logging.basicConfig(level=level, format="%(asctime)s %(name)s %(message)s")
threading.Thread(target=LOOP.run_forever).start()
serve(AiokafkaSession)
