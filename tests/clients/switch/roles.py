"""The clients that keep running. They use the drivers of tests/clients/chaos."""

import socket
import time
from base64 import b64decode, b64encode
from contextlib import suppress

from clusters import RELAY
from programs import PATIENCE, soon


class Client:
    def __init__(self, port: int, name: str, command: str) -> None:
        self.name = name
        self.errors: list[str] = []
        self.stream = socket.create_connection(("127.0.0.1", port), 2 * PATIENCE).makefile("rw")
        assert self.call(f"{command} bootstrap.servers=127.0.0.1:{RELAY} client.id={name}"), self.errors

    def call(self, command: str) -> bool:
        print(*command.split(), file=self.stream, flush=True)
        for line in self.stream:
            kind, *words = line.split()
            if kind in ("failed", "retriable", "undelivered"):
                self.errors.append(" ".join(words))
            if kind in ("ok", "failed", "retriable"):
                return kind == "ok"
            self.on_event(kind, words)
        raise AssertionError(f"the driver of {self.name} has ended")

    def on_event(self, kind: str, words: list[str]) -> None:
        raise NotImplementedError


class Producer(Client):
    def __init__(self, port: int, name: str, is_transactional: bool = False) -> None:
        self.is_transactional = is_transactional
        self.delivered: set[str] = set()
        self.acknowledged: set[str] = set()
        config = "enable.idempotence=true request.timeout.ms=20000 delivery.timeout.ms=40000"
        super().__init__(port, name, f"open output {config}" + f" transactional.id={name}" * is_transactional)
        assert not is_transactional or self.call("init"), self.errors

    def on_event(self, kind: str, words: list[str]) -> None:
        if kind == "delivered":
            self.delivered.add(words[0])

    def send(self, topic: str, value: str) -> bool:
        commands = [f"send {value} {topic} 0 {b64encode(value.encode()).decode()}", "flush"]
        if self.is_transactional:
            commands.insert(0, "begin")
        is_sent = all(map(self.call, commands)) and value in self.delivered
        if self.is_transactional and not (is_sent and self.call("commit")):
            self.call("abort")
            return False
        if is_sent:
            self.acknowledged.add(value)
        return is_sent

    def resume(self) -> str:
        self.acknowledged.clear()
        results: list[bool] = []
        with suppress(TimeoutError):
            while len(results) < 5 and results.count(False) < 2:
                results.append(self.send("output", f"{self.name}-{len(results)}"))
        return "continues" if results[-1:] == [True] else "fails" if self.errors else "stalls"


class Consumer(Client):
    def __init__(self, port: int, name: str, command: str) -> None:
        self.values: set[str] = set()
        super().__init__(port, name, command)
        self.call("strict")

    def on_event(self, kind: str, words: list[str]) -> None:
        if kind == "record":
            self.values.add(b64decode(words[2]).decode())

    def read_to(self, value: str) -> None:
        soon(f"{self.name} reads {value}", lambda: self.call("poll") and value in self.values)
        self.errors.clear()

    def resume(self, expected: list[str]) -> str:
        deadline = time.monotonic() + PATIENCE
        while not self.values.issuperset(expected) and time.monotonic() < deadline:
            self.call("poll")
            time.sleep(0.1)
        if self.values.issuperset(expected):
            return "continues"
        return "skips" if expected[-1] in self.values else "fails" if self.errors else "stalls"
