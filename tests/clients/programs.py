"""What the suites of whole programs share: processes that end with the suite, patience, and the lines that tests/clients/kafka reads."""
import json
import os
import re
import signal
import subprocess
import sys
import threading
import time
import traceback
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TARGET = ROOT / "target/clients"
PORT = int(os.environ.get("CLIENTS_PORT", "21500"))  # the first of ten ports for a suite's own programs
PATIENCE = int(os.environ.get("CLIENTS_PATIENCE", "60"))  # seconds; a busy machine needs more


def soon(what: str, look: Callable[[], Any], good: Any = bool, seconds: float = PATIENCE) -> Any:
    """What it sees, once that is good: `good` is a function that tells, or the very value."""
    end = time.monotonic() + seconds
    while True:
        found = look()
        if good(found) if callable(good) else found == good:
            return found
        if time.monotonic() > end:
            raise AssertionError(f"{what}: after {seconds:.0f} s still {str(found)[-300:]}")
        time.sleep(0.1)


def equal(what: str, found: Any, expected: Any) -> None:
    if found != expected:
        raise AssertionError(f"{what}: {str(found)[:300]} instead of {str(expected)[:300]}")


def version(jars: Path, name: str) -> str:
    """That of the only jar with this name."""
    [jar] = jars.glob(f"{name}-[0-9]*.jar")
    return jar.stem.removeprefix(f"{name}-")


def shown(page: str, part: str, here: dict[str, Any] | None = None) -> str:
    """The configuration in a page of the manual that has this part. Lines that are named in `here` get other values."""
    blocks = re.findall(r"```\w+\n(.*?)```", (ROOT / "docs" / page).read_text(), re.S)
    [text] = [block for block in blocks if part in block]
    for name, value in (here or {}).items():
        text, times = re.subn(rf"^{re.escape(name)} = .*$", f"{name} = {value}", text, flags=re.M)
        equal(f"lines that set {name}", times, 1)
    return text


def cluster(*arguments: Any) -> str:
    """What tests/clients/cluster prints."""
    done = subprocess.run([HERE / "cluster", *arguments], capture_output=True, text=True)
    if done.returncode:
        raise AssertionError(f"{' '.join(map(str, arguments))}: exit status {done.returncode}, {done.stderr}")
    return done.stdout


def vltava(*arguments: str) -> str:
    """What our own command line says of the cluster."""
    return cluster("vltava", *arguments)


def committed(group: str, topic: str) -> int:
    """How far the group is in the topic: the sum of its offsets."""
    groups = json.loads(vltava("groups", "describe", "--output", "json"))["groups"]
    partitions = [each for found in groups if found["group"] == group for each in found["partitions"]]
    return sum(each["committed_offset"] or 0 for each in partitions if each["topic"] == topic)


@contextmanager
def without_leader(folder: Path, topic: str) -> Iterator[None]:
    """While the broker is gone that has led the topic's first partition."""
    killed = cluster("kill-leader", folder, topic, "0").strip()
    try:
        yield
    finally:
        cluster("restart", folder, killed)


@contextmanager
def producer(topic: str) -> Iterator[IO[str]]:
    """What takes lines for a topic. All are acknowledged in the end."""
    with subprocess.Popen([HERE / "cluster", "vltava", "produce", topic], stdin=subprocess.PIPE, text=True) as process:
        yield process.stdin
        process.stdin.close()
        equal(f"exit status of the producer for {topic}", process.wait(PATIENCE), 0)


@contextmanager
def written(out: IO[str], line: Callable[[int], str], pause: float = 0.01) -> Iterator[list[int]]:
    """Writes numbered lines all the time, ten between two pauses, and counts them."""
    lines, done = [0], threading.Event()

    def write() -> None:
        while not done.is_set():
            for _ in range(10):
                out.write(f"{line(lines[0])}\n")
                lines[0] += 1
            out.flush()
            time.sleep(pause)

    writer = threading.Thread(target=write)
    writer.start()
    try:
        yield lines
    finally:
        done.set()
        writer.join()


class Program:
    """A process that writes into a log, and does not outlive the `with` around it."""

    def __init__(self, log: Path, command: list[Any], **more: Any) -> None:
        self.log, self.command, self.more = log, command, more
        self.process = None
        self.start()

    @classmethod
    def java(cls, log: Path, jars: Path, name: str, *arguments: Any, options: tuple[str, ...] = (), java: str = "java",
             **more: Any) -> "Program":
        """A program of Java, by its class. It starts quickly, and logs what Kafka's scripts let it log. Its own classes lie beside
        the jars."""
        quick = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Xshare:auto", "-Xmx512m", *options]
        logged = ["-Dlog4j2.level=INFO", "-Dorg.slf4j.simpleLogger.showDateTime=true",
                  "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS"]
        return cls(log, [java, *quick, *logged, "-cp", f"{jars}/*:{jars.parent}/classes", name, *arguments], **more)

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, **{"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **self.more})

    def running(self) -> None:
        if self.process.poll() is not None:
            raise AssertionError(f"it ended with status {self.process.returncode}: {self.log.read_text()[-600:]}")

    def end(self, how: int = signal.SIGKILL) -> None:
        if self.process.poll() is None:
            self.process.send_signal(how)
        self.process.wait(PATIENCE)

    def __enter__(self) -> "Program":
        return self

    def __exit__(self, *_: Any) -> None:
        self.end()


def ask(method: str, url: str, body: Any = None, wait: float = 10) -> Any:
    """The JSON that a program answers by HTTP, or None while it has no answer."""
    request = urllib.request.Request(url, None if body is None else json.dumps(body).encode(), {"Content-Type": "application/json"})
    request.method = method
    try:
        with urllib.request.urlopen(request, timeout=wait) as response:
            text = response.read()
            return json.loads(text) if text else {}
    except urllib.error.HTTPError as error:
        if error.code in (404, 409, 500, 503):  # not there yet, or between two states
            return None
        raise AssertionError(f"{method} {url}: {error.code} {error.read().decode()[:300]}") from None
    except OSError:
        return None


def tell(family: str, client: str, scenario: str, result: str) -> None:
    """Prints the line of a scenario."""
    print(family, client, scenario, " ".join(result.split()), sep="\t", flush=True)


def suite(family: str, client: str, scenarios: dict[str, Callable[[], str | None]]) -> None:
    """Runs them, prints a line for each, and ends with 1 if one failed."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that what is open is ended
    failed = False
    for name, scenario in scenarios.items():
        begun = time.monotonic()
        try:
            but = scenario()
            result = f"ok: {but}" if but else "ok"
        except Exception as error:  # whatever it is, the next ones run
            traceback.print_exc()
            failed, result = True, f"FAILED: {error}"
        print(f"{family}: {name}: {time.monotonic() - begun:.1f} s", file=sys.stderr)
        tell(family, client, name, result)
    sys.stdout.flush()
    os._exit(int(failed))  # threads that still wait for something don't hold it up
