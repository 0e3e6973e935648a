"""Each application writes numbered records to a topic of its own and reads them. None recovers from a final error."""

import os
import queue
import socket
import subprocess
import threading
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import ExitStack
from pathlib import Path
from typing import IO

import grpc
import nodes
import provider
import pubsub_pb2 as pb
from programs import HERE, PATIENCE, TARGET, Program, equal
from pubsub_pb2_grpc import PubSubStub

PAUSE_SECONDS = 0.5
# The manual tells gRPC clients to retry these.
TEMPORARY = ("UNAVAILABLE", "ABORTED", "DEADLINE_EXCEEDED", "CANCELLED", "INTERNAL")
# OAuth needs Jackson and jose4j, which the driver's usual class path lacks.
JAVA_DRIVER = [
    "java",
    *os.environ["JAVA_OPTS"].split(),
    f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={provider.TOKEN_URL}",
    f"--class-path={TARGET}/chaos:{TARGET}/java/4.4.0/jars/*",
    "Driver",
]


def spawn(name: str, stack: ExitStack, command: list[str]) -> subprocess.Popen[str]:
    pipe = subprocess.PIPE
    with Path(f"{name}.log").open("a") as log:
        process = subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=log, text=True)
    stack.callback(process.kill)
    return process


class Application:
    def __init__(self, name: str) -> None:
        self.name = name
        self.sent: list[str] = []
        self.received: set[str] = set()
        self.is_stopping = threading.Event()
        self.writer: Future[None] = Future()
        self.reader: Future[None] = Future()

    def write(self) -> None:
        """Returns once all of `values` are acknowledged."""
        raise NotImplementedError

    def read(self) -> None:
        """Fills `received` until it fails."""
        raise NotImplementedError

    def start(self) -> None:
        for outcome in (self.writer, self.reader):
            threading.Thread(target=self.run, args=[outcome], daemon=True).start()

    def run(self, outcome: Future[None]) -> None:
        try:
            (self.write if outcome is self.writer else self.read)()
            outcome.set_result(None)
        except Exception as error:
            outcome.set_exception(error)

    def check(self) -> None:
        for outcome in (self.writer, self.reader):
            if outcome.done() and (error := outcome.exception()):
                raise AssertionError(f"{self.name} has stopped") from error

    def values(self) -> Iterator[str]:
        while not self.is_stopping.wait(PAUSE_SECONDS):
            self.sent.append(f"record-{len(self.sent)}")
            yield self.sent[-1]


class KafkaClient(Application):
    """A transactional producer and a group member, in a driver of the chaos tool."""

    def __init__(self, name: str, stack: ExitStack) -> None:
        super().__init__(name)
        driver = spawn(name, stack, JAVA_DRIVER if name == "java" else [str(HERE / "chaos/driver"), name])
        assert driver.stdout
        self.port = int(driver.stdout.readline())

    def login(self) -> list[str]:
        authority = Path("ca.pem").resolve()
        if self.name == "java":
            text = nodes.client_properties(self.name).replace("=ca.pem", f"={authority}")
            # The driver splits its commands at spaces.
            return text.replace("\\\n", "").replace(" ", "\t").splitlines()
        return [
            "security.protocol=SASL_SSL",
            f"ssl.ca.location={authority}",
            "sasl.mechanism=OAUTHBEARER",
            "sasl.oauthbearer.method=oidc",
            f"sasl.oauthbearer.client.id={self.name}",
            f"sasl.oauthbearer.client.secret={provider.SECRET}",
            f"sasl.oauthbearer.token.endpoint.url={provider.TOKEN_URL}",
            f"https.ca.location={Path('provider/ca.pem').resolve()}",
        ]

    def open(self, *properties: str) -> IO[str]:
        session = socket.create_connection(("127.0.0.1", self.port)).makefile("rw")
        servers = f"bootstrap.servers={nodes.addresses('KAFKA')}"
        self.call(session, "open", self.name, servers, *self.login(), *properties)
        return session

    def call(self, session: IO[str], *words: object) -> None:
        print(*words, file=session, flush=True)
        while (line := session.readline()) != "ok\n":
            assert line.startswith(("record", "delivered", "rebalanced")), f"{words[0]}: {line or 'no response'}"
            if line.startswith("record"):
                self.received.add(b64decode(line.split()[-1]).decode())

    def write(self) -> None:
        session = self.open("enable.idempotence=true", f"transactional.id={self.name}")
        self.call(session, "init")
        for number, value in enumerate(self.values()):
            self.call(session, "begin")
            self.call(session, "send-keyed", number, self.name, b64encode(value.encode()).decode())
            self.call(session, "commit")

    def read(self) -> None:
        session = self.open(f"group.id={self.name}", "auto.offset.reset=earliest", "isolation.level=read_committed")
        self.call(session, "strict")
        while True:
            self.call(session, "poll")


class GrpcClient(Application):
    """Uses one broker, which relays its calls, with its groups, to the leaders and the coordinator."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        authority = grpc.ssl_channel_credentials(Path("ca.pem").read_bytes())
        self.broker = PubSubStub(grpc.secure_channel(nodes.address(2, "GRPC"), authority))
        self.token, self.renew_at = "", 0.0

    def credentials(self) -> tuple[tuple[str, str]]:
        if (now := time.monotonic()) >= self.renew_at:
            granted = provider.grant(self.name)
            self.token, self.renew_at = granted["access_token"], now + granted["expires_in"] / 2
        return (("authorization", f"Bearer {self.token}"),)

    def back_off(self, error: grpc.RpcError) -> None:
        if error.code().name not in TEMPORARY:
            raise error
        time.sleep(PAUSE_SECONDS)

    def publish(self, request: pb.PublishRequest) -> bytes:
        while True:
            try:
                response = self.broker.Publish(request, timeout=10, metadata=self.credentials())
                equal("failures", list(response.failures), [])
                return response.next_token
            except grpc.RpcError as error:
                self.back_off(error)

    def write(self) -> None:
        token = self.publish(pb.PublishRequest(topic=self.name))
        for value in self.values():
            record = pb.Record(key=value.encode(), value=value.encode())
            token = self.publish(pb.PublishRequest(topic=self.name, records=[record], token=token))

    def read(self) -> None:
        join = pb.Join(group=self.name, topics=[self.name], member_id="reader")
        while True:
            requests: queue.Queue[pb.SubscribeRequest | None] = queue.Queue()
            requests.put(pb.SubscribeRequest(join=join))
            try:
                for delivery in self.broker.Subscribe(iter(requests.get, None), metadata=self.credentials()):
                    self.received.update(record.value.decode() for record in delivery.records)
                    requests.put(pb.SubscribeRequest(acknowledge=delivery.delivery_id))
            except grpc.RpcError as error:
                self.back_off(error)
            finally:
                requests.put(None)


class CommandLine(Application):
    def __init__(self, name: str, stack: ExitStack) -> None:
        super().__init__(name)
        config = nodes.write(f"{name}.properties", nodes.client_properties(name))
        self.producer = spawn(name, stack, nodes.command(f"produce {name}", config))
        self.consumer = spawn(name, stack, nodes.command(f"consume {name} --group {name} --from-beginning", config))

    def write(self) -> None:
        for value in self.values():
            print(value, file=self.producer.stdin, flush=True)
        self.producer.communicate(timeout=PATIENCE)
        equal("the producer's exit status", self.producer.returncode, 0)

    def read(self) -> None:
        for line in self.consumer.stdout or ():
            self.received.add(line.strip())
        raise AssertionError(f"the consumer has ended with status {self.consumer.wait()}")


def console_proxy() -> Program:
    options = {
        "provider": "oidc",
        "oidc-issuer-url": provider.ISSUER,
        "provider-ca-file": "provider/ca.pem",
        # Otherwise the provider's CA replaces SSL_CERT_FILE, also towards the console.
        "use-system-trust-store": "true",
        "client-id": "console",
        "client-secret": provider.SECRET,
        "email-domain": "*",
        "skip-provider-button": "true",
        "http-address": f"127.0.0.1:{provider.CONSOLE_PORT}",
        "redirect-url": f"{provider.CONSOLE_URL}oauth2/callback",
        "upstream": f"https://{nodes.address(1, 'HTTP')}/",
        "pass-authorization-header": "true",
        "cookie-secret": os.urandom(16).hex(),
        "cookie-secure": "false",
        "cookie-refresh": f"{provider.TOKEN_SECONDS // 3}s",
    }
    command = ["oauth2-proxy", *(f"--{name}={value}" for name, value in options.items())]
    return Program(Path("proxy.log"), command, env=os.environ | {"SSL_CERT_FILE": "ca.pem"})


class Browser:
    """A person who signs in once, and keeps the console open."""

    def __init__(self, stack: ExitStack) -> None:
        command = ["node", str(HERE / "keycloak/browser.js"), provider.CONSOLE_URL, provider.SECRET]
        self.process = spawn("browser", stack, command)
        self.sent: list[str] = []

    def send(self, value: str) -> None:
        assert self.process.stdout
        print(value, file=self.process.stdin, flush=True)
        assert self.process.stdout.readline() == "sent\n", Path("browser.log").read_text()
        self.sent.append(value)
