"""Single-node clusters, and the relay that stands in for a DNS name."""

import socket
import subprocess
import threading
from contextlib import ExitStack, suppress
from pathlib import Path

from programs import PORT, TARGET, Program, soon

RELAY = PORT
OLD = PORT + 1
NEW = PORT + 5


class Relay:
    def __init__(self) -> None:
        self.target = OLD
        self.server = socket.create_server(("127.0.0.1", RELAY))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while True:
            threading.Thread(target=self.serve, args=[self.server.accept()[0]], daemon=True).start()

    def serve(self, client: socket.socket) -> None:
        with client, suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as broker:
            requests = threading.Thread(target=pipe, args=[client, broker], daemon=True)
            requests.start()
            pipe(broker, client)
            requests.join()


def pipe(source: socket.socket, sink: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            sink.sendall(data)
    with suppress(OSError):
        sink.shutdown(socket.SHUT_RDWR)


class Vltava:
    def __init__(self, stack: ExitStack, folder: Path, binary: str, port: int, advertised: int) -> None:
        self.command = [binary, "--server", f"127.0.0.1:{port + 1}"]
        names = ["KAFKA", "GRPC", "CONTROLLER", "HTTP"]
        config = folder / f"{port}.toml"
        config.write_text(f"""
            node.id = 1
            log.dirs = ["{folder}/{port}"]
            mirror.sources.dir = "{folder}"
            offsets.topic.num.partitions = 1
            transaction.state.log.num.partitions = 1
            controller.quorum.voters = ["1@127.0.0.1:{port + 2}"]
            listeners = {[f"{name}://127.0.0.1:{port + index}" for index, name in enumerate(names)]}
            advertised.listeners = ["KAFKA://127.0.0.1:{advertised}", "GRPC://127.0.0.1:{port + 1}"]
        """)
        self.program = stack.enter_context(Program(folder / f"{port}.log", [binary, "server", "--config", config]))
        self.run("cluster", "health", "--wait", "--timeout", "60s")

    def run(self, *arguments: str, lines: str = "") -> str:
        done = subprocess.run([*self.command, *arguments], input=lines, capture_output=True, text=True)
        assert done.returncode == 0, done
        return done.stdout


def start_kafka(stack: ExitStack, folder: Path, advertised: int) -> Program:
    config = folder / "kafka.config"
    config.write_text(f"""
        node.id=1
        process.roles=broker,controller
        log.dirs={folder}/kafka
        listeners=PLAINTEXT://127.0.0.1:{OLD},CONTROLLER://127.0.0.1:{OLD + 2}
        advertised.listeners=PLAINTEXT://127.0.0.1:{advertised}
        controller.listener.names=CONTROLLER
        controller.quorum.voters=1@127.0.0.1:{OLD + 2}
        offsets.topic.num.partitions=1
        offsets.topic.replication.factor=1
        transaction.state.log.num.partitions=1
        transaction.state.log.replication.factor=1
        transaction.state.log.min.isr=1
    """)
    log = folder / "kafka.log"
    jars = TARGET / "java/4.4.0/jars"
    with Program.java(log, jars, "kafka.tools.StorageTool", "format", "-t", "old".ljust(22, "A"), "-c", config) as tool:
        assert tool.process.wait() == 0, log.read_text()
    broker: Program = stack.enter_context(Program.java(log, jars, "kafka.Kafka", config))
    soon("Kafka has started", lambda: "Kafka Server started" in log.read_text(), seconds=180)
    return broker
