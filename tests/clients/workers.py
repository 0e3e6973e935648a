"""Workers of Kafka Connect that share a group, with the configuration that docs/developing/ecosystem.md shows, and can be killed."""
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from programs import PORT, TARGET, Program, ask, shown, soon

JARS = TARGET / "connect/jars"
TEXT = "org.apache.kafka.connect.storage.StringConverter"
# A killed worker is missed, and its tasks are moved, in seconds instead of minutes.
HURRY = {
    "session.timeout.ms": 6000,
    "heartbeat.interval.ms": 1000,
    "scheduled.rebalance.max.delay.ms": 1000,
    "consumer.session.timeout.ms": 6000,
    "consumer.heartbeat.interval.ms": 1000,
    "offset.flush.interval.ms": 1000,
    "plugin.discovery": "service_load",
}


class Workers:
    """So many of them. `configs` are those that the page shows, and have other values here."""

    def __init__(self, many: int, open_: ExitStack, folder: Path, bootstrap: str, **configs: Any) -> None:
        self.urls = [f"http://127.0.0.1:{PORT + number}" for number in range(1, many + 1)]
        self.processes = []
        here = {"bootstrap.servers": bootstrap, **{name.replace("_", "."): value for name, value in configs.items()}}
        for number, url in enumerate(self.urls, 1):
            config = folder / f"worker{number}.properties"
            more = "".join(f"{name} = {value}\n" for name, value in {**HURRY, "listeners": url}.items())
            config.write_text(shown("developing/ecosystem.md", "config.storage.topic", here) + more)
            process = Program.java(folder / f"worker{number}.log", JARS, "org.apache.kafka.connect.cli.ConnectDistributed", config)
            self.processes.append(open_.enter_context(process))
        for url, process in zip(self.urls, self.processes, strict=True):
            soon("a worker's answer", lambda: process.running() or ask("GET", f"{url}/connectors"), lambda found: found is not None)  # noqa: B023

    def ask(self, method: str, path: str, body: Any = None) -> Any:
        """The answer of any worker that has one."""
        return next((answer for url in self.urls if (answer := ask(method, url + path, body)) is not None), None)

    def run(self, connector: str, config: dict[str, str]) -> None:
        soon(connector, lambda: self.ask("PUT", f"/connectors/{connector}/config", config), lambda answer: answer is not None)

    def where(self, connector: str) -> int | None:
        """Which worker runs the connector's only task."""
        status = self.ask("GET", f"/connectors/{connector}/status")
        tasks = status["tasks"] if status else []
        if any(task["state"] == "FAILED" for task in tasks):
            raise AssertionError(f"{connector} failed: {tasks[0]['trace'][:500]}")
        if [task["state"] for task in tasks] != ["RUNNING"]:
            return None
        return self.urls.index(f"http://{tasks[0]['worker_id']}")

    def kill(self, connector: str) -> None:
        """Kills the worker that runs the connector's task. One must be left: a worker that starts while no other runs waits until what
        killed ones have begun has timed out."""
        self.processes[soon(f"{connector}'s task", lambda: self.where(connector), lambda worker: worker is not None)].end()
