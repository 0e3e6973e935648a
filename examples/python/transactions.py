"""Makes a record of each record of another topic, exactly once: transactions.py SERVERS NAME GROUP SOURCE TARGET

Processes of one group share the partitions of SOURCE. Each has a NAME of its own, also when it is started again.
"""

import queue
import sys
import threading
import time

import grpc

from cluster import OPTIONS, PAUSE, SESSION_TIMEOUT_MS, Cluster, ask, check
from vltava.v1 import (
    client_pb2,
    client_pb2_grpc,
    producer_pb2,
    producer_pb2_grpc,
    subscribe_pb2,
    subscribe_pb2_grpc,
)

Requests = queue.SimpleQueue[subscribe_pb2.SubscribeRequest | None]
Events = queue.SimpleQueue[subscribe_pb2.SubscribeResponse | grpc.RpcError]


def made_of(record: client_pb2.Record) -> client_pb2.Record:
    """Your work."""
    return client_pb2.Record(key=record.key, value=record.value.upper())


class Processor:
    """Reads partitions of the source and writes to the target, a transaction for each batch."""

    def __init__(self, cluster: Cluster, name: str, group: str, target: str) -> None:
        self.cluster, self.group, self.target = cluster, group, target
        self.member_id, self.member_epoch = "", 0
        request = producer_pb2.InitTransactionsRequest(transactional_id=name, transaction_timeout_ms=10_000)
        self.producer = ask(
            cluster.any_server,
            lambda channel: producer_pb2_grpc.TransactionalProducerStub(channel).InitTransactions(request, timeout=15),
        ).producer

    def process(self, given: subscribe_pb2.AssignedPartition, offset: int) -> int:
        """Processes the next records of a partition; returns the offset to go on from."""
        batch = self.fetch(given, offset)
        if batch.next_offset == offset:
            return offset
        try:
            if results := [made_of(record) for record in batch.records]:
                self.append(results)
            self.send_offset(given, batch.next_offset)
            self.finish(commit=True)
        except grpc.RpcError:  # The transaction can't be committed: its work is done again.
            self.finish(commit=False)
            return offset
        return batch.next_offset

    def fetch(self, given: subscribe_pb2.AssignedPartition, offset: int) -> client_pb2.FetchResponse:
        request = client_pb2.FetchRequest(
            topic_id=given.topic_id,
            partition=given.partition,
            offset=offset,
            max_wait_ms=100,
            isolation_level=client_pb2.ISOLATION_LEVEL_READ_COMMITTED,
        )
        return ask(
            lambda: self.cluster.leader(given.topic, given.partition),
            lambda channel: client_pb2_grpc.LogStub(channel).Fetch(request, timeout=15),
        )

    def append(self, records: list[client_pb2.Record]) -> None:
        request = client_pb2.ProduceRequest(
            topic=self.target,
            partition=0,
            transactional_id=self.producer.transactional_id,
            records=client_pb2.PlainRecords(
                records=records,
                producer_id=self.producer.producer_id,
                producer_epoch=self.producer.producer_epoch,
            ),
        )
        ask(
            lambda: self.cluster.leader(self.target, 0),
            lambda channel: client_pb2_grpc.LogStub(channel).Append(request, timeout=15),
        )

    def send_offset(self, given: subscribe_pb2.AssignedPartition, offset: int) -> None:
        """Commits how far the source is processed, as a part of the transaction."""
        request = producer_pb2.SendOffsetsRequest(
            producer=self.producer,
            group_id=self.group,
            member_id=self.member_id,
            member_epoch=self.member_epoch,
            partitions=[subscribe_pb2.OffsetCommit(topic=given.topic, partition=given.partition, offset=offset)],
        )
        ask(
            self.cluster.any_server,
            lambda channel: producer_pb2_grpc.TransactionalProducerStub(channel).SendOffsets(request, timeout=15),
        )

    def finish(self, *, commit: bool) -> None:
        request = producer_pb2.FinishTransactionRequest(producer=self.producer, commit=commit)
        self.producer = ask(
            self.cluster.any_server,
            lambda channel: producer_pb2_grpc.TransactionalProducerStub(channel).FinishTransaction(request, timeout=15),
        ).producer


def subscribe(coordinator: str, requests: Requests, events: Events) -> None:
    """Passes on what a member of the group is told, and at last the error that ends its stream."""
    with grpc.insecure_channel(coordinator, OPTIONS) as channel:
        try:
            for event in subscribe_pb2_grpc.ConsumerGroupStub(channel).Subscribe(iter(requests.get, None)):
                events.put(event)
        except grpc.RpcError as error:
            events.put(error)


def work(processor: Processor, requests: Requests, events: Events) -> None:
    """Processes the partitions that the group assigns, until its stream ends."""
    offsets: dict[tuple[str, int], tuple[subscribe_pb2.AssignedPartition, int]] = {}
    while True:
        while not offsets or not events.empty():  # Partitions come and go between transactions.
            event = events.get()
            if isinstance(event, grpc.RpcError):
                raise event
            if event.HasField("joined"):
                processor.member_id = event.joined.member_id
            if event.HasField("assigned"):
                processor.member_epoch = event.assigned.member_epoch
            for given in event.assigned.partitions:
                offsets[given.topic, given.partition] = given, given.committed_offset  # 0 if nothing was committed
            if event.HasField("revoked"):
                for taken in event.revoked.partitions:
                    del offsets[taken.topic, taken.partition]
                release = subscribe_pb2.ReleasePartitions(partitions=event.revoked.partitions)
                requests.put(subscribe_pb2.SubscribeRequest(release=release))
        for key, (given, offset) in offsets.items():
            offsets[key] = given, processor.process(given, offset)


def main(servers: str, name: str, group: str, source: str, target: str) -> None:
    cluster = Cluster(servers)
    for topic in source, target:
        cluster.leader(topic, 0)  # Ends the program if the topic does not exist.
    processor, coordinator = Processor(cluster, name, group, target), cluster.any_server()
    while True:
        requests: Requests = queue.SimpleQueue()
        events: Events = queue.SimpleQueue()
        join = subscribe_pb2.JoinGroup(
            group_id=group, topics=[source], member_id=processor.member_id, session_timeout_ms=SESSION_TIMEOUT_MS
        )
        requests.put(subscribe_pb2.SubscribeRequest(join=join))
        threading.Thread(target=subscribe, args=(coordinator, requests, events), daemon=True).start()
        try:
            work(processor, requests, events)
        except grpc.RpcError as error:
            check(error)
            coordinator = cluster.coordinator(error)
            time.sleep(PAUSE)


main(*sys.argv[1:])
