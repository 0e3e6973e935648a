"""What the other programs share: finds brokers and leaders, and decides what an error means."""

import functools
import itertools
import sys
import time
from collections.abc import Callable, Iterable
from typing import cast

import grpc

from vltava.v1 import client_pb2, client_pb2_grpc, common_pb2

PAUSE = 0.1  # seconds before something is tried again

OPTIONS = [
    # By default gRPC takes 4 MiB, and a record may be larger.
    ("grpc.max_receive_message_length", 64 << 20),
    # A broker whose machine is gone does not end its streams: they end when it leaves a ping unanswered.
    ("grpc.keepalive_time_ms", 2_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.http2.ping_timeout_ms", 3_000),  # Current releases of grpcio use this instead of the line above.
    ("grpc.http2.max_pings_without_data", 0),
    # Despite its name, this is the timeout for connecting. The default is 20 seconds.
    ("grpc.min_reconnect_backoff_ms", 3_000),
]

# Longer than the keepalive's time plus its timeout. A member that loses its coordinator therefore stops reading before
# another one gets its partitions.
SESSION_TIMEOUT_MS = 6_000


def detail_of(error: grpc.RpcError) -> common_pb2.ErrorDetail:
    """What a broker says about an error; empty when the error comes from the connection."""
    metadata = cast(Iterable[tuple[str, bytes]], error.trailing_metadata() or ())
    for key, value in metadata:
        if key == "grpc-status-details-bin":
            status = common_pb2.RpcStatus.FromString(value)
            return common_pb2.ErrorDetail.FromString(status.details[0].value)
    return common_pb2.ErrorDetail()


def check(error: grpc.RpcError) -> None:
    """Ends the program if the request can't succeed; else says once why it is sent again."""
    detail = detail_of(error)
    permanent = (grpc.StatusCode.OUT_OF_RANGE, grpc.StatusCode.RESOURCE_EXHAUSTED, grpc.StatusCode.UNIMPLEMENTED)
    if detail.action == common_pb2.ERROR_ACTION_GIVE_UP or (not detail.code and error.code() in permanent):
        sys.exit(f"{detail.name}: {detail.message}" if detail.code else f"{error.code().name}: {error.details()}")
    say(str(error.details()))


@functools.cache
def say(why: str) -> None:
    """Says once why something is tried again."""
    print("trying again:", why, file=sys.stderr)


def ask[Answer](find: Callable[[], str | None], send: Callable[[grpc.Channel], Answer]) -> Answer:
    """Sends a request until it is answered, each time to the broker that `find` returns.

    The only error that it raises says that a transaction has to be aborted.
    """
    while True:
        if address := find():
            try:
                with grpc.insecure_channel(address, OPTIONS) as channel:
                    return send(channel)
            except grpc.RpcError as error:
                if detail_of(error).action == common_pb2.ERROR_ACTION_ABORT:
                    raise
                check(error)
        time.sleep(PAUSE)


class Cluster:
    """A cluster, by the addresses of some of its brokers: HOST:PORT,HOST:PORT."""

    def __init__(self, servers: str) -> None:
        self.addresses = servers.split(",")
        self.servers = itertools.cycle(self.addresses)
        self.metadata_server = self.addresses[0]

    def any_server(self) -> str:
        """Another one each time."""
        return next(self.servers)

    def metadata(self, request: client_pb2.MetadataRequest) -> client_pb2.MetadataResponse | None:
        """Asks one broker after the other, starting with the last that answered; returns None if none does."""
        for address in dict.fromkeys([self.metadata_server, *self.addresses]):
            try:
                with grpc.insecure_channel(address, OPTIONS) as channel:
                    metadata = client_pb2_grpc.LogStub(channel).Metadata(request, timeout=3)
                # A broker without a controller may have stale metadata.
                self.metadata_server = address if metadata.HasField("controller_id") else self.any_server()
                return metadata
            except grpc.RpcError as error:
                check(error)
        return None

    def leader(self, topic: str, partition: int) -> str | None:
        """The address of a partition's leader, or None while it has none.

        Ends the program if there is no such partition.
        """
        metadata = self.metadata(client_pb2.MetadataRequest(topics=[topic]))
        if metadata is None:
            return None
        found = metadata.topics[0]
        if found.error.code:
            sys.exit(f"{found.error.name}: {found.error.message}")
        if partition >= len(found.partitions):
            sys.exit(f"topic '{topic}' has no partition {partition}")
        if not found.partitions[partition].HasField("leader"):
            say(f"partition {partition} of topic '{topic}' has no leader")
            return None
        return address_of(metadata, found.partitions[partition].leader)

    def coordinator(self, error: grpc.RpcError) -> str:
        """The broker that an error names as the one to ask, or any if it names none."""
        detail = detail_of(error)
        if detail.HasField("leader_id"):
            metadata = self.metadata(client_pb2.MetadataRequest(brokers_only=True))
            if metadata is not None:
                return address_of(metadata, detail.leader_id)
        return self.any_server()


def address_of(metadata: client_pb2.MetadataResponse, node_id: int) -> str:
    """Where a broker listens for gRPC."""
    broker = next(broker for broker in metadata.brokers if broker.node_id == node_id)
    at = next(endpoint for endpoint in broker.endpoints if endpoint.listener == "GRPC")
    return f"[{at.host}]:{at.port}" if ":" in at.host else f"{at.host}:{at.port}"
