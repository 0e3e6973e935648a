"""The operator's side of a test: the inventory, deploy/cluster, and a shell on each host."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from programs import ROOT, equal, soon

WORK = Path(os.environ["WORK"])
BINARY = os.environ["VLTAVA_BIN"]
INVENTORY = WORK / "cluster.conf"
SECURITY = WORK / "vltava-security"
PATIENCE = 180
TWO_DISKS = 'log.dirs = ["/var/lib/vltava/data", "/disk2/vltava"]'


def run(*command: str | Path, text: str = "") -> str:
    return subprocess.run(command, input=text, stdout=subprocess.PIPE, text=True, check=True, cwd=WORK).stdout.strip()


def address(host: int) -> str:
    return f"10.91.0.{host}"


def on_host(host: int, script: str) -> str:
    return run("ssh", f"root@{address(host)}", "bash -euo pipefail", text=script)


def booted_hosts() -> list[int]:
    return sorted(int(log.stem.removeprefix("host-")) for log in WORK.glob("host-*.log"))


def boot(*hosts: int) -> None:
    run(ROOT / "tests/deploy/hosts/boot", *map(str, hosts))


def host_file(host: int, path: str) -> Path:
    return WORK / f"hosts/{host}/root{path}"


def mount_dead_disk(host: int, path: str) -> None:
    """A FUSE mount without a server fails every access, as XFS does after it has shut down."""
    on_host(host, f"mount -i -t fuse -o fd=3,rootmode=40000,user_id=0,group_id=0,allow_other dead {path} 3<> /dev/fuse")


def is_activating(host: int) -> bool:
    return host_file(host, "/usr/local/lib/vltava-previous").exists()


def vltava(arguments: str, text: str = "") -> str:
    return run(
        BINARY,
        "--command-config",
        SECURITY / "admin.properties",
        f"--timeout={PATIENCE}s",
        *arguments.split(),
        text=text,
    )


def query(arguments: str) -> Any:
    return json.loads(vltava(f"{arguments} --output json"))


def failed_directories(node: int) -> list[str]:
    return [it["path"] for it in query(f"brokers describe {node}")["log_dirs"] if it["failed"]]


def use_brokers(*hosts: int) -> None:
    os.environ["VLTAVA_SERVER"] = ",".join(f"{address(host)}:7092" for host in hosts)


def edit(old: str, new: str) -> None:
    text = INVENTORY.read_text()
    equal(f"occurrences of {old!r} in the inventory", text.count(old), 1)
    INVENTORY.write_text(text.replace(old, new))


def append(lines: str) -> None:
    INVENTORY.write_text(f"{INVENTORY.read_text()}{lines}\n")


@contextmanager
def appended(lines: str) -> Iterator[None]:
    before = INVENTORY.read_text()
    append(lines)
    yield
    INVENTORY.write_text(before)


def start_deploy(arguments: str) -> subprocess.Popen[str]:
    print(f"$ deploy/cluster {arguments}")
    command = [str(ROOT / "deploy/cluster"), "--timeout", f"{PATIENCE}s", *arguments.split()]
    return subprocess.Popen(
        command, cwd=WORK, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, start_new_session=True
    )


def deploy(arguments: str, expected: str = "", code: int = 0) -> str:
    process = start_deploy(arguments)
    output, _ = process.communicate(timeout=5 * PATIENCE)
    print(output, end="")
    equal("the exit code", process.returncode, code)
    assert expected in output, f"the output lacks {expected!r}"
    return output


def interrupt(arguments: str, has_begun: Callable[[], bool]) -> None:
    """Kills the command and its SSH connections as soon as it has made a certain change."""
    process = start_deploy(arguments)
    soon("the moment to interrupt", lambda: process.poll() is not None or has_begun(), seconds=PATIENCE)
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
    print(f"{process.communicate()[0]}(interrupted)")
    equal("the interrupted command's exit code", process.returncode, -signal.SIGKILL)


def interrupt_and_repeat(arguments: str, has_begun: Callable[[], bool]) -> str:
    interrupt(arguments, has_begun)
    return deploy(arguments)


def will_change(path: Path) -> Callable[[], bool]:
    before = path.read_bytes()
    return lambda: path.read_bytes() != before


def count_starts(host: int) -> int:
    return on_host(host, "journalctl --quiet UNIT=vltava.service JOB_TYPE=start").count("Starting ")


@contextmanager
def restarting(*hosts: int) -> Iterator[None]:
    """Each of these hosts starts its node exactly once, and no other host does."""
    before = {host: count_starts(host) for host in booted_hosts()}
    yield
    starts = {host: count_starts(host) - count for host, count in before.items()}
    equal("the starts on each host", starts, {host: hosts.count(host) for host in before})


def list_files() -> set[str]:
    """Lists everything on the root disks, with change times, apart from logs and the nodes' own data."""
    roots = [host_file(host, "") for host in booted_hosts()]
    ignored = ["-regex", r".*/\(var/log\|var/lib/vltava/data\|disk2/vltava\)", "-prune"]
    return set(run("find", *roots, *ignored, "-o", "-type", "d", "-print", "-o", "-printf", "%p %C@\n").splitlines())


def refuse(arguments: str, expected: str, code: int = 1) -> None:
    """The command ends without a trace on any host."""
    with restarting():
        before = list_files()
        deploy(arguments, expected, code)
        equal("the changed files", list_files() ^ before, set())


def run_stages(*stages: Callable[[], None]) -> None:
    for stage in stages:
        print(f"\n== {stage.__name__}")
        start = time.monotonic()
        try:
            stage()
        except Exception:
            for host in booted_hosts():
                subprocess.run(
                    ["ssh", "-n", f"root@{address(host)}", "journalctl -u vltava -n 8 -o cat | cut -c 1-400"]
                )
            raise
        print(f"== {stage.__name__} passed in {time.monotonic() - start:.0f} s")
