"""kcat, the command line around librdkafka, as Debian has it."""
import json
import re
import subprocess
from collections.abc import Iterable
from itertools import chain
from typing import Any

from librdkafka import properties
from scenarios import NotApplicable, Record, Security


class Client:
    codecs = ["gzip", "snappy", "lz4", "zstd"]
    protocols = ["classic"]
    early = ()
    sets_timestamps = False
    idempotent = True

    def __init__(self, bootstrap: str, security: Security | None = None) -> None:
        version = subprocess.run(["kcat", "-V"], capture_output=True, text=True, check=True)
        self.name = f"kcat {re.search('Version ([0-9.]+)', version.stdout + version.stderr)[1]}"
        self.bootstrap = bootstrap
        more = properties(security)
        self.command = ["kcat", "-b", bootstrap, *(part for name, value in more.items() for part in ("-X", f"{name}={value}"))]

    def run(self, *arguments: str) -> str:
        done = subprocess.run([*self.command, *arguments], capture_output=True, text=True, timeout=40)
        if done.returncode:
            raise RuntimeError(done.stderr.strip()[-300:])
        return done.stdout

    def produce(self, topic: str, records: Iterable[Record], compression: str = "", acks: str = "", large: bool = False,
                defaults: bool = False) -> None:
        command = [*self.command, "-P", "-t", topic, "-K", "\t"]
        command += ["-z", compression] if compression else []
        command += ["-X", "enable.idempotence=true" if acks == "idempotent" else f"acks={acks}"] if acks else []
        command += ["-X", "message.max.bytes=1048576"] if large else []
        records = iter(records)
        first = next(records)
        for name, value in first.headers:
            command += ["-H", f"{name}={value.decode()}"]
        with subprocess.Popen(command, stdin=subprocess.PIPE, stderr=subprocess.PIPE) as process:
            try:
                for r in chain([first], records):
                    process.stdin.write((r.key or b"") + b"\t" + r.value + b"\n")
                    process.stdin.flush()
                said = process.communicate(timeout=40)[1].decode()
            finally:
                process.kill()
        if process.returncode or "Delivery failed" in said:
            raise RuntimeError(said.strip()[-300:])

    def read(self, topic: str, start: int = 0) -> list[Record]:
        # It ends with the first answer that has no records.
        soon = ("-X", "fetch.wait.max.ms=10")
        lines = self.run("-C", "-t", topic, "-p", "0", "-o", str(start), "-e", "-q", "-J", *soon).splitlines()
        return [self.record(json.loads(line)) for line in lines]

    @staticmethod
    def record(r: dict[str, Any]) -> Record:
        headers = r.get("headers", [])
        pairs = [(name, value.encode()) for name, value in zip(headers[::2], headers[1::2])]
        return Record(r["payload"].encode(), (r["key"] or "").encode() or None, pairs, r["ts"], r["offset"])

    def offset(self, topic: str, at: str | int) -> int | None:
        at = {"earliest": -2, "latest": -1}.get(at, at)
        found = int(re.search(r"offset (-?\d+)", self.run("-Q", "-t", f"{topic}:0:{at}"))[1])
        return found if found >= 0 else None

    def ask(self) -> None:
        self.run("-L", "-m", "3")

    def create(self, *_: Any) -> None:
        raise NotApplicable("the test needs topic administration, which kcat lacks")
