"""Calls kafka-python on behalf of the chaos tool, from release 2.0.2 to the newest."""

import logging
import os
from typing import Any

import kafka  # type: ignore[import-untyped]
from kafka import ConsumerRebalanceListener, KafkaConsumer, KafkaProducer, OffsetAndMetadata, TopicPartition
from python_options import consumer_options, producer_options
from session import POLL_SECONDS, Session, decode, parse_offsets, parse_properties, serve

IS_OLD = kafka.__version__ < "3"
# With any broker, release 3 never applies an assignment that arrives between two polls after a change of metadata.
POLL_MS = POLL_SECONDS * 1000 if IS_OLD else 30_000


class Listener(ConsumerRebalanceListener):  # type: ignore[misc]
    def __init__(self, session: Session) -> None:
        self.session = session

    def on_partitions_assigned(self, partitions: set[TopicPartition]) -> None:
        for moved in partitions:
            self.session.emit("rebalanced", moved.partition)

    def on_partitions_revoked(self, partitions: set[TopicPartition]) -> None:
        self.on_partitions_assigned(partitions)


class KafkaPythonSession(Session):
    producer: KafkaProducer
    consumer: KafkaConsumer

    def finish(self) -> None:
        if hasattr(self, "producer"):
            self.producer.close(timeout=1)
        if hasattr(self, "consumer"):
            self.consumer.close()
        super().finish()

    def do_open(self, topic: str, *properties: str) -> None:
        config = parse_properties(properties)
        if "group.id" in config:
            self.do_attach(topic, *properties)
            self.consumer.subscribe([topic], listener=Listener(self))
            return
        options = producer_options(config)
        if IS_OLD:
            # This release is not idempotent, and by default it does not retry.
            del options["enable_idempotence"]
            options["retries"] = 1000
        self.producer = KafkaProducer(**options, **tls_options(config))

    def do_attach(self, topic: str, *properties: str) -> None:
        self.topic = topic
        config = parse_properties(properties)
        self.consumer = KafkaConsumer(**consumer_options(config), **tls_options(config))

    def do_send_keyed(self, number: str, topic: str, value: str) -> None:
        delivery = self.producer.send(topic, key=decode(value), value=decode(value))
        delivery.add_callback(lambda written: self.emit("delivered", number, written.offset))
        delivery.add_errback(lambda error: self.emit("undelivered", number, repr(error)))

    def do_flush(self) -> None:
        self.producer.flush()

    def do_init(self) -> None:
        self.producer.init_transactions()

    def do_begin(self) -> None:
        self.producer.begin_transaction()

    def do_commit(self) -> None:
        self.producer.commit_transaction()

    def do_abort(self) -> None:
        self.producer.abort_transaction()

    def do_poll(self) -> None:
        for records in self.consumer.poll(POLL_MS).values():
            for record in records:
                self.emit_record(record.partition, record.offset, record.value)

    def do_commit_offsets(self, *offsets: str) -> None:
        positions = parse_offsets(offsets).items()
        self.consumer.commit({TopicPartition(self.topic, index): position(offset) for index, offset in positions})

    def do_fetch_offsets(self, *indexes: str) -> None:
        for index in indexes:
            offset = self.consumer.committed(TopicPartition(self.topic, int(index)))
            self.emit("offset", index, -1 if offset is None else offset)


def tls_options(config: dict[str, str]) -> dict[str, Any]:
    # The old release allows two seconds for its first connection, which is too short for a handshake on a busy machine.
    patience = {"api_version_auto_timeout_ms": 30_000} if IS_OLD else {}
    return {"ssl_cafile": config["ssl.ca.location"], **patience}


def position(offset: int) -> Any:
    return OffsetAndMetadata(offset, "") if IS_OLD else OffsetAndMetadata(offset, "", -1)


level = logging.DEBUG if os.environ.get("VLTAVA_CLIENT_DEBUG") else logging.WARNING
logging.basicConfig(level=level, format="%(asctime)s %(threadName)s %(name)s %(message)s")
# It warns whenever a busy machine delays its event loop.
logging.getLogger("kafka.net.selector").setLevel(logging.ERROR)
serve(KafkaPythonSession)
