"""Processes orders into invoices, exactly once, and prints the invoices that a group of its own reads, with confluent-kafka, which is
librdkafka: pipeline.py BOOTSTRAP PROTOCOL GROUP ORDERS INVOICES. It goes on until the client has an error that a program can't get over.
"""
import os
import sys
import threading
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor, TimeoutError
from typing import Any

from confluent_kafka import Consumer, KafkaException, Message, Producer, TopicPartition

BETWEEN = 10  # transactions, then one that is aborted
OFFSETS_TIMEOUT = 10  # seconds


def say(*what: Any) -> None:
    print(*what, file=sys.stderr, flush=True)


def received(consumer: Consumer) -> list[Message]:
    """Errors that the client gets over by itself are only told."""
    messages = []
    for message in consumer.consume(1000, 0.2):
        if (error := message.error()) is None:
            messages.append(message)
        elif error.retriable():
            say("still trying:", error)
        else:
            raise KafkaException(error)
    return messages


def until_done(call: Callable[..., None], *arguments: Any) -> None:
    """Again as long as the client says that this makes sense."""
    while True:
        try:
            return call(*arguments)
        except KafkaException as problem:
            if not problem.args[0].retriable():
                raise
            say("again:", problem)


def send_offsets(producer: Producer, consumer: Consumer) -> bool:
    """False if the producer is of no more use: it may wait for a group coordinator that it has dropped while all brokers were down,
    whatever timeout it is given (confluentinc/librdkafka#5511). So a thread waits for it."""
    offsets, group = consumer.position(consumer.assignment()), consumer.consumer_group_metadata()
    sending = ThreadPoolExecutor(1)
    try:
        sending.submit(until_done, producer.send_offsets_to_transaction, offsets, group).result(OFFSETS_TIMEOUT)
    except TimeoutError:
        say("the producer hangs: making another one")
        return False
    finally:
        sending.shutdown(wait=False)
    return True


class Pipeline:
    def __init__(self, bootstrap: str, protocol: str) -> None:
        self.bootstrap, self.protocol = bootstrap, protocol
        self.producers: list[Producer] = []

    def member(self, group: str, topic: str) -> Consumer:
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": group, "group.protocol": self.protocol,
                             "auto.offset.reset": "earliest", "enable.auto.commit": False, "isolation.level": "read_committed"})
        consumer.subscribe([topic])
        return consumer

    def producer(self, transactional_id: str) -> Producer:
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": transactional_id})
        self.producers.append(producer)  # closing one that hangs would hang, too
        until_done(producer.init_transactions)
        return producer

    def process(self, group: str, source: str, target: str) -> None:
        consumer, producer, done = self.member(group, source), self.producer(group), 0
        while True:
            orders = received(consumer)
            if not orders:
                continue
            producer.begin_transaction()
            try:
                for order in orders:
                    producer.produce(target, order.value().upper())
                if not send_offsets(producer, consumer):
                    producer = self.producer(group)  # which aborts the transaction of the one before
                    self.go_back(consumer)
                    continue
                until_done(producer.commit_transaction)
            except KafkaException as problem:
                if not problem.args[0].txn_requires_abort():
                    raise
                say("aborting:", problem)
                until_done(producer.abort_transaction)
                self.go_back(consumer)
                continue
            done += 1
            if done % BETWEEN == 0:
                producer.begin_transaction()
                producer.produce(target, "aborted")
                producer.flush()
                until_done(producer.abort_transaction)

    @staticmethod
    def go_back(consumer: Consumer) -> None:
        """To where the last transaction ended that was committed."""
        committed: list[TopicPartition] = []
        until_done(lambda: committed.extend(consumer.committed(consumer.assignment())))
        for partition in committed:
            partition.offset = max(partition.offset, 0)
            consumer.seek(partition)

    def read(self, group: str, topic: str) -> None:
        consumer = self.member(group, topic)
        while True:
            invoices = received(consumer)
            for invoice in invoices:
                print(invoice.value().decode(), flush=True)
            if invoices:
                until_done(lambda: consumer.commit(asynchronous=False))


def start(work: Callable[..., None], *arguments: str) -> threading.Thread:
    def run() -> None:
        try:
            work(*arguments)
        except Exception:
            traceback.print_exc()
            sys.stderr.flush()
            os._exit(1)

    thread = threading.Thread(target=run)
    thread.start()
    return thread


def main(bootstrap: str, protocol: str, group: str, source: str, target: str) -> None:
    pipeline = Pipeline(bootstrap, protocol)
    start(pipeline.process, group, source, target)
    # Executors take no more work once the main thread has ended.
    start(pipeline.read, f"{group}-reader", target).join()


main(*sys.argv[1:])
