"""A real Kafka-compatible broker for tests, from `vltava dev --ephemeral`."""

from __future__ import annotations

import json
import selectors
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

__all__ = ["BINARY", "Broker", "BrokerError"]

BINARY = Path(__file__).with_name("vltava")

_STOP_SECONDS = 30


class BrokerError(RuntimeError):
    """The broker did not start, or failed while it ran."""


class Broker:
    """Starts a broker, and returns when it is ready. It runs until `stop`, or until this process ends.

    Each topic is `NAME[:PARTITIONS][:CONFIG=VALUE]...`, and `config` has broker properties by Kafka's names.
    """

    def __init__(
        self,
        topics: Iterable[str] = (),
        config: Mapping[str, object] | None = None,
        nodes: int = 1,
        timeout: float = 60,
    ) -> None:
        command = [str(BINARY), "dev", "--ephemeral", f"--nodes={nodes}"]
        command += [f"--topic={topic}" for topic in ([topics] if isinstance(topics, str) else topics)]
        command += [f"--override={name}={_format(value)}" for name, value in (config or {}).items()]
        # A file, because a pipe that nobody reads would block the broker.
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=self._log)
        try:
            line = self._read_line(timeout)
        except BaseException:
            self._end()
            raise
        if not line:
            problem = f"was not ready within {timeout} s" if line is None else "did not start"
            raise BrokerError(f"the broker {problem}\n{self._end()}")
        addresses = json.loads(line)
        self.bootstrap_servers: str = addresses["bootstrap_servers"]
        self.grpc_servers: str = addresses["grpc_servers"]
        self.schema_registry_url: str = addresses["schema_registry_url"]
        self.http_url: str = addresses["http_url"]
        self.data_dir = Path(addresses["data_dir"])
        self.pid: int = addresses["pid"]

    def stop(self) -> None:
        """Stops the broker, which removes its data, and copies its warnings to standard error."""
        if self._log.closed:
            return
        log = self._end()
        if self._process.returncode != 0:
            raise BrokerError(f"the broker ended with exit status {self._process.returncode}\n{log}")
        sys.stderr.write(log)

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def _read_line(self, timeout: float) -> bytes | None:
        """Empty if the process has ended, and None after the timeout."""
        assert self._process.stdout is not None
        with self._process.stdout as output, selectors.DefaultSelector() as selector:
            selector.register(output, selectors.EVENT_READ)
            return output.readline() if selector.select(timeout) else None

    def _end(self) -> str:
        """Ends the process, and returns its log."""
        self._process.terminate()
        try:
            self._process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        with self._log as log:
            log.seek(0)
            return log.read().decode(errors="replace")


def _format(value: object) -> str:
    return json.dumps(value) if isinstance(value, (bool, list, tuple)) else str(value)
