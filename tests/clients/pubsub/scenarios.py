"""The example programs during node failures, in a cluster of two releases, and next to Kafka consumers."""

import signal
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from pathlib import Path

from nodes import BINARY, NODES, Nodes, output_of
from programs import HERE, ROOT, TARGET, equal, suite
from traffic import Traffic, lines_of

BUILT = TARGET / "pubsub"
CLIENTS: dict[str, list[str | Path]] = {
    "python": [sys.executable, BUILT / "python/pubsub.py"],
    "asyncio": [sys.executable, BUILT / "python/pubsub_asyncio.py"],
    "java": ["java", "-Xmx128m", "-cp", f"{BUILT}/java/target/classes:{BUILT}/java/target/dependency/*", "PubSub"],
    "go": [BUILT / "go/pubsub"],
    "node": ["node", BUILT / "node/pubsub.mjs"],
}
# Leaves room for a busy machine, but not for a client without keepalive.
MAX_PAUSE_SECONDS = 30

Fault = Callable[[str], AbstractContextManager[None]]


def start_languages(nodes: Nodes, address: str) -> list[Traffic]:
    flows = [Traffic(nodes, language, [*client, address]) for language, client in CLIENTS.items()]
    for flow in flows * 2:
        flow.join([*CLIENTS[flow.name], address, "subscribe", flow.name, flow.name])
    return flows


def wait_for_every_key(flows: list[Traffic]) -> None:
    for flow, numbers in [(flow, flow.next_round()) for flow in flows]:
        flow.wait_for(numbers)


def survive(nodes: Nodes, flows: list[Traffic], faults: list[Fault]) -> str:
    """Fails each node in turn, for as long as it takes all clients to continue without it."""
    longest = 0.0
    wait_for_every_key(flows)
    for fault in faults:
        for node in NODES:
            starts = {flow: len(flow.sent_at) - 1 for flow in flows}
            with fault(node):
                # The second round covers members that notice the loss of their coordinator late.
                wait_for_every_key(flows)
                wait_for_every_key(flows)
            nodes.vltava("cluster", "health", "--wait", "--timeout", "60s")
            wait_for_every_key(flows)
            pauses = {}
            for flow, start in starts.items():
                numbers = range(start, len(flow.sent_at))
                flow.wait_for(numbers)
                pauses[flow.name] = round(flow.longest_pause(numbers), 1)
                for member in flow.members:
                    member.running()
            print(f"  {fault.__name__} node {node}: pauses in seconds {pauses}", flush=True)
            longest = max(longest, *pauses.values())
    for flow in flows:
        flow.finish()
    assert longest <= MAX_PAUSE_SECONDS, f"a pause took {longest} s"
    return f"the longest pause took {longest} s"


def balancer() -> str:
    with ExitStack() as stack:
        nodes = Nodes(stack, "balancer")
        flows = start_languages(nodes, nodes.start_balancer(closes_connections=True))
        result = survive(nodes, flows, [nodes.kill, nodes.freeze])
        for flow in flows:
            for program in flow.publisher, *flow.members:
                assert "retrying" in program.log.read_text(), f"no fault reached {program.log.stem}"
        return result


def keepalive() -> str:
    """The clients have to detect a frozen broker themselves. This includes member.py, which connects directly."""
    with ExitStack() as stack:
        nodes = Nodes(stack, "keepalive")
        address = nodes.start_balancer(closes_connections=False)
        direct = Traffic(nodes, "direct", [*CLIENTS["python"], address])
        for _ in range(2):
            direct.join([sys.executable, BUILT / "direct/member.py", nodes.servers, direct.name, direct.name])
        return survive(nodes, [*start_languages(nodes, address), direct], [nodes.freeze])


def old_leaders() -> str:
    """Clients use node 4, which has no replicas. The leaders and coordinators run the last release."""
    with ExitStack() as stack:
        nodes = Nodes(stack, "old-leaders", output_of(ROOT / "tests/upgrades/binary"))
        # A first group creates the offsets topic while there are only old nodes.
        nodes.vltava("topics", "create", "first")
        nodes.vltava("consume", "first", "--group", "first", "--timeout-ms", "3000")
        nodes.vltava("topics", "describe", "__consumer_offsets")
        nodes.control("configure", "4", "--voters", ",".join(NODES), "--listeners", "KAFKA")
        nodes.control("start", "4", "--", BINARY)
        return survive(nodes, start_languages(nodes, nodes.control("address", "GRPC", "4")), [nodes.kill])


def shared_group(protocol: str) -> None:
    """Each kind of member joins the other's group, and takes over its partitions."""
    with ExitStack() as stack:
        nodes = Nodes(stack, f"kafka-{protocol}")
        client = [*CLIENTS["go"], nodes.start_balancer(closes_connections=True)]
        flow = Traffic(nodes, protocol, client)
        script = [TARGET / "python/new/bin/python", HERE / "pubsub/kafka_member.py"]
        kafka = [*script, nodes.control("address", "KAFKA", *NODES), protocol, flow.name]
        previous = flow.join(kafka)
        for command in [*client, "subscribe", flow.name, flow.name], kafka:
            member = flow.join(command)
            numbers = flow.next_round()
            flow.wait_for(numbers)
            shares = [sum(int(line) in numbers for line in lines_of(each)) for each in (previous, member)]
            assert all(shares), f"the members do not share the partitions: {shares}"
            equal("deliveries to both members", sum(shares), len(numbers))
            previous.end(signal.SIGTERM)
            wait_for_every_key([flow])
            previous = member
        flow.finish()


SCENARIOS: dict[str, Callable[[], str | None]] = {
    "balancer": balancer,
    "keepalive": keepalive,
    "old-leaders": old_leaders,
    "kafka-classic": partial(shared_group, "classic"),
    "kafka-consumer": partial(shared_group, "consumer"),
}
suite("pubsub", "examples", {name: SCENARIOS[name] for name in sys.argv[1:] or SCENARIOS})
