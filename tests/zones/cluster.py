"""Six brokers with default settings in three zones. The first broker of each zone is also a controller."""

import json
import os
import re
import signal
import subprocess
from typing import Any

from network import SUBNET, Host, Network
from runner import wait_until

ZONES = ["a", "b", "c"]
NODES = [Host(number, zone) for number, zone in enumerate(ZONES * 2, start=1)]
# The zone "remote" has no node, so its client is a full round trip away from all of them.
CLIENT_HOSTS = {zone: Host(number, zone) for number, zone in enumerate([*ZONES, "remote"], start=101)}


def nodes_in(zone: str) -> list[Host]:
    return [node for node in NODES if node.zone == zone]


def control(*arguments: object) -> str:
    command = [os.environ["VLTAVA_CLUSTER_BIN"], "--dir", ".", *map(str, arguments)]
    return subprocess.check_output(command, text=True).strip()


def running_nodes() -> list[Host]:
    """Fails if a node has exited unexpectedly."""
    return [NODES[int(line.split()[0]) - 1] for line in control("status").splitlines()]


def servers(listener: str, nodes: list[Host] = NODES) -> str:
    return control("address", listener, *(node.number for node in nodes))


def vltava_command(*arguments: object, nodes: list[Host] = NODES) -> list[str]:
    return [os.environ["VLTAVA_BIN"], "--server", servers("GRPC", nodes), *map(str, arguments)]


class Cluster:
    def __init__(self, round_trip_ms: int = 4) -> None:
        self.network = Network([*NODES, *CLIENT_HOSTS.values()], round_trip_ms)
        control("up", "--subnet", SUBNET)
        self.recover()

    def recover(self) -> None:
        """Heals all cuts, starts the nodes that are down, and waits until the cluster is healthy."""
        self.network.heal()
        for node in NODES:
            if node not in running_nodes():
                self.start(node)
        wait_until("all nodes are ready", lambda: all(self.get(node, "/health/ready") for node in NODES))
        self.vltava("cluster", "health", "--wait")

    def start(self, node: Host) -> None:
        rack = f'broker.rack = "{node.zone}"'
        control("configure", node.number, "--voters", "1,2,3", "--listeners", "KAFKA", "--properties", rack)
        control("start", node.number, "--no-wait", "--", *node.command(os.environ["VLTAVA_BIN"]))

    def stop(self, nodes: list[Host], stop_signal: signal.Signals) -> None:
        control({signal.SIGTERM: "stop", signal.SIGKILL: "kill"}[stop_signal], *(node.number for node in nodes))

    def get(self, node: Host, path: str) -> str:
        """The body of an HTTP response, which is empty unless the request succeeds."""
        assert node in running_nodes(), f"{node} has exited"
        command = node.command("curl", "--noproxy", "*", "-sfm", 10, f"http://{servers('HTTP', [node])}{path}")
        return subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout

    def fetched_bytes(self, node: Host, rack: str) -> float:
        """The bytes that a broker reports to have sent to consumers in a rack."""
        pattern = rf'^vltava_broker_rack_sent_bytes_total(?=.*kind="fetch")(?=.*to_rack="{rack}").* (\S+)$'
        return sum(map(float, re.findall(pattern, self.get(node, "/metrics"), re.MULTILINE)))

    def run(self, *arguments: object, zone: str) -> subprocess.CompletedProcess[str]:
        command = vltava_command(*arguments, nodes=nodes_in(zone) or NODES)
        return subprocess.run(CLIENT_HOSTS[zone].command(*command), capture_output=True, text=True)

    def vltava(self, *arguments: object, zone: str = "remote") -> str:
        result = self.run(*arguments, "--timeout", "5m", zone=zone)
        assert result.returncode == 0, f"{arguments} exited with {result.returncode}: {result.stdout}{result.stderr}"
        return result.stdout

    def query(self, *arguments: object, zone: str = "remote") -> Any:
        return json.loads(self.vltava(*arguments, "--output", "json", zone=zone))

    def partitions(self, topic: str) -> Any:
        return self.query("topics", "describe", topic)["topics"][0]["partitions"]

    def zones_from_controller(self) -> list[str]:
        """All zones, beginning with that of the active controller."""
        active = NODES[self.query("quorum", "describe")["leader_id"] - 1]
        return sorted(ZONES, key=lambda zone: zone != active.zone)
