"""Usage: pubsub.py ADDRESS publish TOPIC, or pubsub.py ADDRESS subscribe TOPIC GROUP"""

import queue
import sys
import time
import uuid

import grpc
import pubsub_pb2 as pb
from pubsub_pb2_grpc import PubSubStub

KEEPALIVE = [("grpc.keepalive_time_ms", 5000), ("grpc.http2.ping_timeout_ms", 3000)]
ROUND_ROBIN = ("grpc.lb_policy_name", "round_robin")  # A retry goes to the next broker.
RECEIVE_LIMIT = ("grpc.max_receive_message_length", 128 << 20)  # One record can exceed the default of 4 MiB.
broker = PubSubStub(grpc.insecure_channel(sys.argv[1], [*KEEPALIVE, ROUND_ROBIN, RECEIVE_LIMIT]))


def back_off(error: grpc.RpcError) -> None:
    if error.code().name not in ("UNAVAILABLE", "ABORTED", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL"):
        raise error
    print("retrying:", error.code().name, error.details(), file=sys.stderr)
    time.sleep(0.5)


def send(request: pb.PublishRequest) -> pb.PublishResponse:
    while True:
        try:
            return broker.Publish(request, timeout=10)
        except grpc.RpcError as error:
            back_off(error)


def publish(topic: str) -> None:
    response = send(pb.PublishRequest(topic=topic))  # An empty request returns the first token.
    for line in sys.stdin.buffer:
        key, _, value = line.rstrip(b"\n").partition(b" ")
        records = [pb.Record(key=key, value=value)]
        response = send(pb.PublishRequest(topic=topic, records=records, token=response.next_token))
        if response.failures:
            sys.exit(response.failures[0].message)
        print(response.results[0].partition, response.results[0].offset, flush=True)


def subscribe(topic: str, group: str) -> None:
    join = pb.Join(group=group, topics=[topic], member_id=str(uuid.uuid4()))
    while True:
        requests: queue.Queue[pb.SubscribeRequest | None] = queue.Queue()
        requests.put(pb.SubscribeRequest(join=join))
        try:
            for delivery in broker.Subscribe(iter(requests.get, None)):
                for record in delivery.records:
                    print(record.value.decode(errors="replace"), flush=True)  # Process the record here.
                requests.put(pb.SubscribeRequest(acknowledge=delivery.delivery_id))
        except grpc.RpcError as error:
            back_off(error)
        finally:
            requests.put(None)


if sys.argv[2] == "publish":
    publish(sys.argv[3])
else:
    subscribe(sys.argv[3], sys.argv[4])
