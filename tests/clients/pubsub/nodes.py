"""A scenario's cluster, its faults, and the load balancer in front of it."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import grpc
from programs import TARGET, Program, shown

from vltava.v1.groups_pb2 import DescribeGroupRequest, DescribeGroupResponse
from vltava.v1.groups_pb2_grpc import GroupAdminStub

NODES = ("1", "2", "3")
BINARY = os.environ["VLTAVA_BIN"]


def output_of(*command: str | Path) -> str:
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, done
    return done.stdout.strip()


class Nodes:
    def __init__(self, stack: ExitStack, name: str, binary: str = BINARY) -> None:
        self.stack = stack
        self.binary = binary
        self.folder = TARGET / "pubsub/logs" / name
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        self.control("up")
        stack.callback(self.control, "down")
        self.control("configure", *NODES, "--listeners", "KAFKA", "--properties", "offsets.topic.num.partitions = 6")
        self.control("start", *NODES, "--", binary)
        self.servers = self.control("address", "GRPC", *NODES)
        options = [("grpc.max_reconnect_backoff_ms", 1000)]
        self.channels = [grpc.insecure_channel(server, options) for server in self.servers.split(",")]

    def control(self, *arguments: str) -> str:
        return output_of(os.environ["VLTAVA_CLUSTER_BIN"], "--dir", self.folder, *arguments)

    def vltava(self, *arguments: str) -> str:
        return output_of(self.binary, "--server", self.servers, *arguments)

    def describe(self, group: str) -> DescribeGroupResponse:
        """Returns an empty description while none of NODES responds as the group's coordinator."""
        for channel in self.channels:
            with suppress(grpc.RpcError):
                return GroupAdminStub(channel).DescribeGroup(DescribeGroupRequest(group_id=group), timeout=1)
        return DescribeGroupResponse()

    def run(self, name: str, command: list[str | Path]) -> Program:
        """Starts a program with its output in NAME.out and its errors in NAME.log."""
        with (self.folder / f"{name}.out").open("w") as output:
            program = Program(self.folder / f"{name}.log", command, stdin=subprocess.PIPE, stdout=output, bufsize=0)
        return self.stack.enter_context(program)

    def start_balancer(self, *, closes_connections: bool) -> str:
        """Starts HAProxy with the manual's config, and returns its address."""
        address = self.control("address", "BALANCER", "1")
        config = shown("operating/load-balancers.md", "httpchk").replace("bind :7092", f"bind {address}")
        config = config.replace("    default-server check-ssl ca-file /etc/vltava/ca.pem\n", "")
        for node in NODES:
            http_port = self.control("address", "HTTP", node).split(":")[1]
            server = f"{self.control('address', 'GRPC', node)} port {http_port}"
            config = config.replace(f"10.0.0.{node}:7092 port 8092", server)
        assert ":7092" not in config, f"the manual's addresses have changed: {config}"
        if not closes_connections:
            # It must notice a frozen node before the clients do, or it would connect them to that node again.
            config = config.replace("on-marked-down shutdown-sessions", "fall 1")
        (self.folder / "haproxy.cfg").write_text(config)
        self.run("haproxy", ["/usr/sbin/haproxy", "-db", "-f", self.folder / "haproxy.cfg"])
        return address

    @contextmanager
    def kill(self, node: str) -> Iterator[None]:
        self.control("kill", node)
        yield
        self.control("start", node, "--", self.binary)

    @contextmanager
    def freeze(self, node: str) -> Iterator[None]:
        pid = int(dict(line.split() for line in self.control("status").splitlines())[node])
        os.kill(pid, signal.SIGSTOP)
        yield
        os.kill(pid, signal.SIGCONT)
        self.control("ready", node)
