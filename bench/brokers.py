"""Starts a single node of Vltava or Kafka for a benchmark."""

import json
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

TOPIC = "orders"
TIMEOUT_SECONDS = 180

# The options of Kafka's own start scripts that affect these figures.
KAFKA_JVM_OPTIONS = ["-Xms1G", "-Xmx1G", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20"]

# The usual settings of Kafka in tests.
KAFKA_PROPERTIES = """\
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller_port}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller_port}
log.dirs={directory}/data
offsets.topic.replication.factor=1
offsets.topic.num.partitions=1
group.initial.rebalance.delay.ms=0
group.consumer.assignment.interval.ms=0
"""


@dataclass
class Broker:
    pid: int
    servers: str


@contextmanager
def vltava(binary: Path) -> Iterator[Broker]:
    with subprocess.Popen([binary, "dev", "--ephemeral", "--topic", TOPIC], stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout is not None
            yield Broker(process.pid, json.loads(process.stdout.readline())["bootstrap_servers"])
        finally:
            process.terminate()


@contextmanager
def kafka(jars: Path) -> Iterator[Broker]:
    """Its topic is created by the first record, which is faster than starting its tool."""
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        with socket.create_server(("127.0.0.1", 0)) as first, socket.create_server(("127.0.0.1", 0)) as second:
            port = first.getsockname()[1]
            controller_port = second.getsockname()[1]
        config = directory / "server.properties"
        config.write_text(KAFKA_PROPERTIES.format(port=port, controller_port=controller_port, directory=directory))
        java = ["java", "-cp", f"{jars}/*", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
        format_storage = ["format", "--cluster-id", "AAAAAAAAQACAAAAAAAAAAA", "--config", str(config)]
        subprocess.run([*java, "kafka.tools.StorageTool", *format_storage], check=True, stdout=subprocess.DEVNULL)
        process = stack.enter_context(subprocess.Popen([*java, *KAFKA_JVM_OPTIONS, "kafka.Kafka", str(config)]))
        stack.callback(process.kill)
        wait_for_port(port, process)
        yield Broker(process.pid, f"127.0.0.1:{port}")


def wait_for_port(port: int, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while process.poll() is None and time.monotonic() < deadline:
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) == 0:
                return
        time.sleep(0.02)
    sys.exit("Kafka did not start")
