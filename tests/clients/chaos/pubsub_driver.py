"""Calls the PubSub service on behalf of the chaos tool, with the retry loops that its manual prescribes."""

import queue
import sys
import threading
import time
import uuid
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path

import grpc
import pubsub_pb2 as pb
from pubsub_pb2_grpc import PubSubStub
from session import POLL_SECONDS, Session, decode, parse_properties, serve

KEEPALIVE = [("grpc.keepalive_time_ms", 5000), ("grpc.http2.ping_timeout_ms", 3000)]
TEMPORARY = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL")
PUBLISH_SECONDS = 10
BACKOFF_SECONDS = 0.2
# The records of one call, if the sends overlap.
RECORDS_PER_SEND = 2

Requests = queue.Queue[pb.SubscribeRequest | None]


class Delivery:
    def __init__(self, response: pb.SubscribeResponse, requests: Requests) -> None:
        self.response = response
        # A delivery must be acknowledged on the stream that it came from.
        self.requests = requests


class PubSubSession(Session):
    def setup(self) -> None:
        super().setup()
        self.channels: list[grpc.Channel] = []
        # Each concurrent call needs a chain of tokens to itself.
        self.tokens: list[bytes] = []
        self.is_overlapping = False
        self.unsent: dict[str, bytes] = {}
        self.senders = ThreadPoolExecutor()
        self.calls: list[Future[None]] = []
        self.received: queue.Queue[Delivery | grpc.RpcError] = queue.Queue()
        self.unacknowledged: list[Delivery] = []
        self.requests = Requests()
        self.is_closed = False

    def finish(self) -> None:
        self.is_closed = True
        self.requests.put(None)
        self.senders.shutdown(wait=False)
        super().finish()

    def do_open(self, topic: str, *properties: str) -> None:
        config = parse_properties(properties)
        self.topic = topic
        self.name = config["client.id"]
        authority = grpc.ssl_channel_credentials(Path(config["ssl.ca.location"]).read_bytes())
        servers = config["bootstrap.servers"].split(",")
        self.channels = [grpc.secure_channel(server, authority, KEEPALIVE) for server in servers]
        if "group.id" in config:
            join = pb.Join(group=config["group.id"], topics=[topic], member_id=str(uuid.uuid4()))
            join.read_committed = config.get("isolation.level") == "read_committed"
            threading.Thread(target=self.subscribe, args=[join]).start()
        else:
            self.tokens.append(self.first_token())

    def first_token(self) -> bytes:
        return self.publish(pb.PublishRequest(topic=self.topic)).next_token

    def back_off(self, error: grpc.RpcError) -> None:
        """Turns to the next broker, as a load balancer would."""
        if error.code().name not in TEMPORARY:
            raise error
        print(time.strftime("%T"), self.name, "retries:", error.code().name, error.details(), file=sys.stderr)
        self.channels.append(self.channels.pop(0))
        time.sleep(BACKOFF_SECONDS)

    def publish(self, request: pb.PublishRequest) -> pb.PublishResponse:
        while True:
            try:
                return PubSubStub(self.channels[0]).Publish(request, timeout=PUBLISH_SECONDS)
            except grpc.RpcError as error:
                self.back_off(error)

    def subscribe(self, join: pb.Join) -> None:
        try:
            while not self.is_closed:
                self.read_stream(join)
        except grpc.RpcError as error:
            self.received.put(error)

    def read_stream(self, join: pb.Join) -> None:
        requests = self.requests = Requests()
        requests.put(pb.SubscribeRequest(join=join))
        try:
            for response in PubSubStub(self.channels[0]).Subscribe(iter(requests.get, None)):
                if response.delivery_id:
                    self.received.put(Delivery(response, requests))
        except grpc.RpcError as error:
            self.back_off(error)
        finally:
            requests.put(None)

    def do_overlap_sends(self) -> None:
        self.is_overlapping = True

    def do_send_keyed(self, number: str, _topic: str, value: str) -> None:
        self.unsent[number] = decode(value)
        if not self.is_overlapping:
            self.do_flush()
        elif len(self.unsent) == RECORDS_PER_SEND:
            self.start_send()

    def start_send(self) -> None:
        self.calls.append(self.senders.submit(self.send, self.unsent))
        self.unsent = {}

    def send(self, values: dict[str, bytes]) -> None:
        try:
            token = self.tokens.pop()
        except IndexError:
            token = self.first_token()
        records = [pb.Record(key=value, value=value) for value in values.values()]
        response = self.publish(pb.PublishRequest(topic=self.topic, records=records, token=token))
        self.tokens.append(response.next_token)
        failures = {index: failure for failure in response.failures for index in failure.record_indexes}
        for index, number in enumerate(values):
            if index in failures:
                self.emit("undelivered", number, failures[index].error, failures[index].message)
            else:
                self.emit("delivered", number, response.results[index].offset)

    def do_flush(self) -> None:
        if self.unsent:
            self.start_send()
        self.is_overlapping = False
        while self.calls:
            self.calls.pop().result()

    def do_poll(self) -> None:
        if self.received.empty():
            time.sleep(POLL_SECONDS)
        for _ in range(self.received.qsize()):
            delivery = self.received.get()
            if isinstance(delivery, grpc.RpcError):
                raise delivery
            for record in delivery.response.records:
                self.emit_record(delivery.response.partition, record.offset, record.value)
            self.unacknowledged.append(delivery)

    def do_commit_offsets(self, *_: str) -> None:
        """The broker commits what was acknowledged, which is everything that `poll` has returned."""
        for delivery in self.unacknowledged:
            delivery.requests.put(pb.SubscribeRequest(acknowledge=delivery.response.delivery_id))
        self.unacknowledged.clear()


serve(PubSubSession)
