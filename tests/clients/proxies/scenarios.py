"""On every route, subscribers of any pace work through a backlog while a publisher adds to it.

All of them run at once. Each must commit within COMMIT_SECONDS of its start, and as soon again after each commit.
"""

import base64
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from typing import Any

import grpc
from deployment import NAME, PORT, ROUTES, Deployment
from programs import HERE, TARGET, Program, equal, soon, suite, tell
from slow_link import SlowLink

COMMIT_SECONDS = 30
START_INTERVAL_SECONDS = 3
# More than twice the 60 s after which proxies end streams by default.
OBSERVED_SECONDS = int(os.environ.get("PROXIES_SECONDS", "130"))
BACKLOG_RECORDS = 3000
RECORD_BYTES = 4000
# Above nginx's default limit for a request, and gRPC's for a response.
LARGE_RECORD_BYTES = 5_600_000
LARGE_TOKEN_BYTES = 50_000


@dataclass(frozen=True)
class Pace:
    name: str
    handler_seconds: float
    link_bits_per_second: int | None = None


PACES = [
    Pace("fast", 0),
    Pace("150ms", 0.15),
    Pace("650ms", 0.65),
    Pace("5s", 5),
    Pace("256kbit", 0, 256_000),
    Pace("256kbit-650ms", 0.65, 256_000),
]


@dataclass
class Client:
    """The manual's program, with its errors in NAME.log and its output in NAME.out."""

    program: Program

    @classmethod
    def start(cls, deployment: Deployment, route: str, name: str, pace: Pace, *arguments: str) -> Client:
        address = f"{deployment.host(route)}:{PORT}"
        if pace.link_bits_per_second:
            address = SlowLink(deployment.host(route), PORT, pace.link_bits_per_second).address
        wrapper = [sys.executable, "-B", HERE / "proxies/client.py", deployment.authority(route)]
        command = [*wrapper, str(pace.handler_seconds), TARGET / "proxies/pubsub.py", address, *arguments]
        log = deployment.folder / f"{name}.log"
        with log.with_suffix(".out").open("w") as output:
            program = Program(log, command, stdin=subprocess.PIPE, stdout=output)
        return cls(deployment.stack.enter_context(program))

    @property
    def process(self) -> Any:
        return self.program.process

    def send(self, line: str) -> None:
        self.process.stdin.write(f"{line}\n".encode())
        self.process.stdin.flush()

    def lines(self) -> list[str]:
        self.program.running()
        return self.program.log.with_suffix(".out").read_text().split("\n")[:-1]

    def retries(self) -> list[str]:
        return [line for line in self.program.log.read_text().splitlines() if line.startswith("retrying")]


@dataclass
class Subscriber:
    group: str
    pace: Pace
    client: Client
    committed: int = 0
    # Its start, each time at which its commits had advanced, and the end of the observation.
    times: list[float] = field(default_factory=lambda: [time.monotonic()])


class Run:
    def __init__(self, deployment: Deployment, routes: list[str]) -> None:
        self.deployment = deployment
        self.sent: list[str] = []
        self.publishers = {
            route: Client.start(deployment, route, f"{route}-publisher", PACES[0], "publish", "orders")
            for route in routes
        }
        self.subscribers: list[Subscriber] = []
        # Starting all at once can overload a small machine until the proxies' health checks time out.
        for pace in reversed(PACES):
            self.subscribers += [self.subscribe(route, pace) for route in routes]
            time.sleep(START_INTERVAL_SECONDS)
            self.sample_commits()

    def subscribe(self, route: str, pace: Pace) -> Subscriber:
        group = f"{route}-{pace.name}"
        return Subscriber(group, pace, Client.start(self.deployment, route, group, pace, "subscribe", "orders", group))

    def observe(self) -> None:
        end = time.monotonic() + OBSERVED_SECONDS
        while time.monotonic() < end:
            for route, publisher in self.publishers.items():
                if publisher.process.poll() is None:
                    self.sent.append(f"{route}-{len(self.sent)}")
                    publisher.send(f"{len(self.sent)} {self.sent[-1]}")
            time.sleep(2)
            self.sample_commits()
        for subscriber in self.subscribers:
            subscriber.times.append(time.monotonic())

    def sample_commits(self) -> None:
        groups = json.loads(self.deployment.vltava("groups", "describe", "--output", "json"))["groups"]
        offsets = {it["group"]: sum(each["committed_offset"] or 0 for each in it["partitions"]) for it in groups}
        for subscriber in self.subscribers:
            if offsets.get(subscriber.group, 0) > subscriber.committed:
                subscriber.committed = offsets[subscriber.group]
                subscriber.times.append(time.monotonic())

    def check_publisher(self, route: str) -> None:
        sent = sum(value.startswith(route) for value in self.sent)
        soon("stored records", lambda: len(self.publishers[route].lines()), sent, COMMIT_SECONDS)

    def check_subscriber(self, subscriber: Subscriber) -> str:
        handled = len(subscriber.client.lines())
        pauses = [later - earlier for earlier, later in pairwise(subscriber.times)]
        retries = subscriber.client.retries()
        summary = (
            f"first commit after {pauses[0]:.0f} s, longest pause {max(pauses):.0f} s, "
            f"{subscriber.committed} committed, {handled} handled, {len(retries)} reconnections"
        )
        assert subscriber.committed > 0, f"nothing committed, {handled} handled, {len(retries)} reconnections"
        assert max(pauses) <= COMMIT_SECONDS, summary
        assert subscriber.committed <= handled, summary
        if subscriber.pace.link_bits_per_second is None:
            assert not retries, f"{summary}: {retries[0]}"
        if subscriber.pace == PACES[0]:
            total = BACKLOG_RECORDS + len(self.sent)
            soon("handled records", lambda: len(subscriber.client.lines()), total, COMMIT_SECONDS)
            equal("missing records", set(self.sent) - set(subscriber.client.lines()), set())
        return summary


def large_record(deployment: Deployment, route: str) -> None:
    name = f"{route}-large"
    deployment.vltava("topics", "create", name, "--config", f"max.message.bytes={2 * LARGE_RECORD_BYTES}")
    publisher = Client.start(deployment, route, f"{name}-publisher", PACES[0], "publish", name)
    subscriber = Client.start(deployment, route, name, PACES[0], "subscribe", name, name)
    publisher.send(f"key {'x' * LARGE_RECORD_BYTES}")
    soon("the stored record", publisher.lines)
    soon("the delivered record", subscriber.lines, [str(LARGE_RECORD_BYTES)])


def large_token(deployment: Deployment, route: str) -> None:
    """Only the broker knows that the token is invalid, so its refusal shows that the proxy has passed it on."""
    tls = grpc.ssl_channel_credentials(deployment.authority(route).read_bytes())
    options = [("grpc.ssl_target_name_override", NAME), ("grpc.enable_http_proxy", 0)]
    with grpc.secure_channel(f"{deployment.host(route)}:{PORT}", tls, options) as channel:
        call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary("/vltava.pubsub.v1.PubSub/Publish")
        refusal = call.future(b"", 30, (("authorization", f"Bearer {'x' * LARGE_TOKEN_BYTES}"),))
        equal("the status", refusal.code(), grpc.StatusCode.UNAUTHENTICATED)


def write_backlog(deployment: Deployment) -> None:
    deployment.vltava("topics", "create", "orders", "--partitions", "3")
    values = [base64.b64encode(os.urandom(RECORD_BYTES * 3 // 4)).decode() for _ in range(BACKLOG_RECORDS)]
    deployment.vltava("produce", "orders", stdin="\n".join(values) + "\n")
    # A first group creates the offsets topic, which would otherwise delay all subscribers.
    deployment.vltava("consume", "orders", "--group", "first", "--from-beginning", "--max-messages", "1")


def main() -> None:
    routes = sys.argv[1:] or list(ROUTES)
    assert set(routes) <= set(ROUTES), f"the routes are {ROUTES}"
    if not sys.argv[1:] and not shutil.which("envoy"):
        routes.remove("envoy")
        tell("proxies", "python", "envoy", "skipped: envoy is not in PATH")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    with ExitStack() as stack:
        deployment = Deployment(stack)
        for route in routes:
            if route != "direct":
                deployment.start_proxy(route)
        write_backlog(deployment)
        run = Run(deployment, routes)
        run.observe()
        checks: dict[str, Callable[[], str | None]] = {}
        checks |= {f"{route}-publisher": partial(run.check_publisher, route) for route in routes}
        checks |= {each.group: partial(run.check_subscriber, each) for each in run.subscribers}
        checks |= {f"{route}-large": partial(large_record, deployment, route) for route in routes}
        checks |= {f"{route}-token": partial(large_token, deployment, route) for route in routes}
        # `suite` ends the process without unwinding.
        checks["stop"] = stack.close
        suite("proxies", "python", checks)


main()
