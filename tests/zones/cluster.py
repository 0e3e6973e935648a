"""Six brokers with default settings in three zones. The first broker of each zone is also a controller."""

import json
import os
import re
import signal
import subprocess
from pathlib import Path
from typing import Any

from network import Host, Network
from runner import wait_until

ZONES = ["a", "b", "c"]
NODES = [Host(number, zone) for number, zone in enumerate(ZONES * 2, start=1)]
VOTERS = NODES[:3]
# The zone "remote" has no node, so its client is a full round trip away from all of them.
CLIENT_HOSTS = {zone: Host(number, zone) for number, zone in enumerate([*ZONES, "remote"], start=101)}


def nodes_in(zone: str) -> list[Host]:
    return [node for node in NODES if node.zone == zone]


def servers(port: int, nodes: list[Host] = NODES) -> str:
    return ",".join(f"{node.address}:{port}" for node in nodes)


def vltava_command(*arguments: object, nodes: list[Host] = NODES) -> list[str]:
    return [os.environ["VLTAVA_BIN"], "--server", servers(7092, nodes), *map(str, arguments)]


def node_config(node: Host) -> str:
    ports = {"KAFKA": 9092, "GRPC": 7092, "HTTP": 8092} | ({"CONTROLLER": 7093} if node in VOTERS else {})
    properties = {
        "node.id": node.number,
        "broker.rack": node.zone,
        "process.roles": ["controller", "broker"] if node in VOTERS else ["broker"],
        "log.dirs": [f"data{node.number}"],
        "controller.quorum.voters": [f"{voter.number}@{voter.address}:7093" for voter in VOTERS],
        "listeners": [f"{name}://{node.address}:{port}" for name, port in ports.items()],
    }
    return "".join(f"{name} = {json.dumps(value)}\n" for name, value in properties.items())


class Cluster:
    def __init__(self, round_trip_ms: int = 4) -> None:
        self.network = Network([*NODES, *CLIENT_HOSTS.values()], round_trip_ms)
        self.processes: dict[Host, subprocess.Popen[bytes]] = {}
        self.recover()

    def recover(self) -> None:
        """Heals all cuts, starts the nodes that are down, and waits until the cluster is healthy."""
        self.network.heal()
        for node in NODES:
            if node not in self.processes:
                self.start(node)
        wait_until("all nodes are ready", lambda: all(self.get(node, "/health/ready") for node in NODES))
        self.vltava("cluster", "health", "--wait")

    def start(self, node: Host) -> None:
        config = Path(f"node{node.number}.toml")
        config.write_text(node_config(node))
        with config.with_suffix(".log").open("a") as log:
            command = node.command(os.environ["VLTAVA_BIN"], "server", "--config", config)
            self.processes[node] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self, nodes: list[Host], stop_signal: signal.Signals) -> None:
        for node in nodes:
            self.processes[node].send_signal(stop_signal)
        for node in nodes:
            status = self.processes.pop(node).wait(90)
            assert status == (0 if stop_signal == signal.SIGTERM else -stop_signal), f"{node} exited with {status}"

    def get(self, node: Host, path: str) -> str:
        """The body of an HTTP response, which is empty unless the request succeeds."""
        assert self.processes[node].poll() is None, f"{node} has exited"
        command = node.command("curl", "--noproxy", "*", "-sfm", 10, f"http://{node.address}:8092{path}")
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
