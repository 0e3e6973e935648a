"""Usage: chain_pool.py ADDRESS publish TOPIC"""

import queue
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import grpc
import pubsub_pb2 as pb
from pubsub_pb2_grpc import PubSubStub

KEEPALIVE = [("grpc.keepalive_time_ms", 5000), ("grpc.http2.ping_timeout_ms", 3000)]
ROUND_ROBIN = ("grpc.lb_policy_name", "round_robin")  # A retry goes to the next broker.
TEMPORARY = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL")


class ChainPool:
    """Publishes to one topic from many threads. It has at most as many chains as there were concurrent calls."""

    def __init__(self, broker: PubSubStub, topic: str) -> None:
        self.broker = broker
        self.topic = topic
        self.tokens: queue.LifoQueue[bytes] = queue.LifoQueue()

    def publish(self, records: list[pb.Record], seconds: float = 30) -> pb.PublishResponse:
        """If this raises, the records may be stored, and the chain is dropped: its token belongs to them."""
        deadline = time.monotonic() + seconds
        try:
            token = self.tokens.get_nowait()
        except queue.Empty:
            token = self.send(pb.PublishRequest(topic=self.topic), deadline).next_token
        response = self.send(pb.PublishRequest(topic=self.topic, records=records, token=token), deadline)
        self.tokens.put(response.next_token)
        return response

    def send(self, request: pb.PublishRequest, deadline: float) -> pb.PublishResponse:
        while True:
            try:
                return self.broker.Publish(request, timeout=min(10, deadline - time.monotonic()))
            except grpc.RpcError as error:
                if error.code().name not in TEMPORARY or time.monotonic() + 0.5 >= deadline:
                    raise
                time.sleep(0.5)


def handle(line: bytes) -> None:
    """Stands for the handler of an HTTP request."""
    key, _, value = line.rstrip(b"\n").partition(b" ")
    response = pool.publish([pb.Record(key=key, value=value)])
    if response.failures:
        raise RuntimeError(response.failures[0].message)


pool = ChainPool(PubSubStub(grpc.insecure_channel(sys.argv[1], [*KEEPALIVE, ROUND_ROBIN])), sys.argv[3])
with ThreadPoolExecutor(8) as threads:
    list(threads.map(handle, sys.stdin.buffer))
