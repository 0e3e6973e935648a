"""Prints the records of a topic as a member of a consumer group: member.py SERVERS GROUP TOPIC

The group's members share the partitions, and each goes on where the last one committed.
"""

import asyncio
import signal
import sys
from collections.abc import AsyncIterator

import grpc

from cluster import OPTIONS, PAUSE, SESSION_TIMEOUT_MS, Cluster, check, detail_of
from vltava.v1 import client_pb2, client_pb2_grpc, subscribe_pb2, subscribe_pb2_grpc


class Member:
    def __init__(self, cluster: Cluster, group: str, topic: str) -> None:
        self.cluster, self.group, self.topic = cluster, group, topic
        self.member_id = ""
        self.is_leaving = False
        self.requests: asyncio.Queue[subscribe_pb2.SubscribeRequest | None] = asyncio.Queue()
        self.readers: dict[tuple[str, int], asyncio.Task[None]] = {}

    async def run(self) -> None:
        """Belongs to the group until it is told to leave."""
        # The group would wait for a topic that does not exist; this ends the program.
        await asyncio.to_thread(self.cluster.leader, self.topic, 0)
        coordinator = self.cluster.any_server()
        while not self.is_leaving:
            try:
                await self.subscribe(coordinator)
            except grpc.RpcError as error:
                check(error)
                coordinator = await asyncio.to_thread(self.cluster.coordinator, error)
                await asyncio.sleep(PAUSE)

    def leave(self) -> None:
        self.is_leaving = True
        self.stop_readers()
        self.requests.put_nowait(subscribe_pb2.SubscribeRequest(leave=subscribe_pb2.LeaveGroup()))

    def stop_readers(self) -> None:
        for reader in self.readers.values():
            reader.cancel()
        self.readers = {}

    async def subscribe(self, coordinator: str) -> None:
        """Reads what the coordinator assigns, until it ends the stream."""
        self.requests = asyncio.Queue()
        join = subscribe_pb2.JoinGroup(
            group_id=self.group, topics=[self.topic], member_id=self.member_id, session_timeout_ms=SESSION_TIMEOUT_MS
        )
        self.requests.put_nowait(subscribe_pb2.SubscribeRequest(join=join))
        try:
            async with grpc.aio.insecure_channel(coordinator, OPTIONS) as channel:
                async for event in subscribe_pb2_grpc.ConsumerGroupStub(channel).Subscribe(self.each_request()):
                    self.handle(event)
        finally:
            self.stop_readers()
            self.requests.put_nowait(None)

    async def each_request(self) -> AsyncIterator[subscribe_pb2.SubscribeRequest]:
        requests = self.requests
        while (request := await requests.get()) is not None:
            yield request

    def handle(self, event: subscribe_pb2.SubscribeResponse) -> None:
        if event.HasField("joined"):
            self.member_id = event.joined.member_id
        for given in event.assigned.partitions:
            self.readers[given.topic, given.partition] = asyncio.create_task(self.read(given))
        if event.HasField("revoked"):
            for taken in event.revoked.partitions:
                self.readers.pop((taken.topic, taken.partition)).cancel()
            release = subscribe_pb2.ReleasePartitions(partitions=event.revoked.partitions)
            self.requests.put_nowait(subscribe_pb2.SubscribeRequest(release=release))

    async def read(self, given: subscribe_pb2.AssignedPartition) -> None:
        """Processes the records of a partition, and commits, until it is cancelled."""
        offset = given.committed_offset  # 0 if nothing was committed
        while True:
            try:
                if leader := await asyncio.to_thread(self.cluster.leader, given.topic, given.partition):
                    async with grpc.aio.insecure_channel(leader, OPTIONS) as channel:
                        async for response in self.fetched(channel, given, offset):
                            for record in response.records:
                                print(record.value.decode(), flush=True)  # your work
                            offset = response.next_offset
                            self.commit(given, offset)
            except grpc.RpcError as error:
                detail = detail_of(error)
                if detail.name == "OFFSET_OUT_OF_RANGE":  # Retention has deleted what comes next.
                    offset = detail.log_start_offset
                else:
                    check(error)
            await asyncio.sleep(PAUSE)

    @staticmethod
    async def fetched(
        channel: grpc.aio.Channel, given: subscribe_pb2.AssignedPartition, offset: int
    ) -> AsyncIterator[client_pb2.FetchResponse]:
        start = client_pb2.FetchRequest(
            topic_id=given.topic_id,
            partition=given.partition,
            offset=offset,
            isolation_level=client_pb2.ISOLATION_LEVEL_READ_COMMITTED,
        )
        stream = client_pb2_grpc.LogStub(channel).Consume()
        await stream.write(client_pb2.ConsumeRequest(start=start, grant_bytes=1_000_000))
        async for response in stream:
            yield response
            # The broker may send as much again as was processed.
            if not stream.done():  # Otherwise the next read raises the stream's error.
                await stream.write(client_pb2.ConsumeRequest(grant_bytes=response.bytes))

    def commit(self, given: subscribe_pb2.AssignedPartition, offset: int) -> None:
        processed = subscribe_pb2.OffsetCommit(topic=given.topic, partition=given.partition, offset=offset)
        commit = subscribe_pb2.CommitOffsets(partitions=[processed])
        self.requests.put_nowait(subscribe_pb2.SubscribeRequest(commit=commit))


async def main(servers: str, group: str, topic: str) -> None:
    member = Member(Cluster(servers), group, topic)
    for number in signal.SIGINT, signal.SIGTERM:
        asyncio.get_running_loop().add_signal_handler(number, member.leave)
    await member.run()


asyncio.run(main(*sys.argv[1:]))
