"""Usage: pubsub_asyncio.py ADDRESS publish TOPIC, or pubsub_asyncio.py ADDRESS subscribe TOPIC GROUP"""

import asyncio
import sys
import uuid
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

import grpc
import pubsub_pb2 as pb
from pubsub_pb2_grpc import PubSubStub

if TYPE_CHECKING:
    from pubsub_pb2_grpc import PubSubAsyncStub

KEEPALIVE = [("grpc.keepalive_time_ms", 5000), ("grpc.http2.ping_timeout_ms", 3000)]
ROUND_ROBIN = ("grpc.lb_policy_name", "round_robin")  # A retry goes to the next broker.
RECEIVE_LIMIT = ("grpc.max_receive_message_length", 128 << 20)  # One record can exceed the default of 4 MiB.


async def back_off(error: grpc.aio.AioRpcError) -> None:
    if error.code().name not in ("UNAVAILABLE", "ABORTED", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL"):
        raise error
    print("retrying:", error.code().name, error.details(), file=sys.stderr)
    await asyncio.sleep(0.5)


async def send(broker: PubSubAsyncStub, request: pb.PublishRequest) -> pb.PublishResponse:
    while True:
        try:
            return await broker.Publish(request, timeout=10)
        except grpc.aio.AioRpcError as error:
            await back_off(error)


async def publish(broker: PubSubAsyncStub, topic: str) -> None:
    response = await send(broker, pb.PublishRequest(topic=topic))  # An empty request returns the first token.
    while line := await asyncio.to_thread(sys.stdin.buffer.readline):
        key, _, value = line.rstrip(b"\n").partition(b" ")
        records = [pb.Record(key=key, value=value)]
        response = await send(broker, pb.PublishRequest(topic=topic, records=records, token=response.next_token))
        if response.failures:
            sys.exit(response.failures[0].message)
        print(response.results[0].partition, response.results[0].offset, flush=True)


async def drain(requests: asyncio.Queue[pb.SubscribeRequest | None]) -> AsyncIterator[pb.SubscribeRequest]:
    while (request := await requests.get()) is not None:
        yield request


async def subscribe(broker: PubSubAsyncStub, topic: str, group: str) -> None:
    join = pb.Join(group=group, topics=[topic], member_id=str(uuid.uuid4()))
    while True:
        # Unlike the call's write(), a queue raises no InvalidStateError if the stream has ended meanwhile.
        requests: asyncio.Queue[pb.SubscribeRequest | None] = asyncio.Queue()
        requests.put_nowait(pb.SubscribeRequest(join=join))
        try:
            async for delivery in broker.Subscribe(drain(requests)):
                for record in delivery.records:
                    print(record.value.decode(errors="replace"), flush=True)  # Process the record here.
                requests.put_nowait(pb.SubscribeRequest(acknowledge=delivery.delivery_id))
        except grpc.aio.AioRpcError as error:
            await back_off(error)
        finally:
            requests.put_nowait(None)


async def main() -> None:
    async with grpc.aio.insecure_channel(sys.argv[1], [*KEEPALIVE, ROUND_ROBIN, RECEIVE_LIMIT]) as channel:
        if sys.argv[2] == "publish":
            await publish(PubSubStub(channel), sys.argv[3])
        else:
            await subscribe(PubSubStub(channel), sys.argv[3], sys.argv[4])


asyncio.run(main())
