"""Runs each scenario or benchmark in its own network, mount and PID namespaces.

They have no link to the machine's network, and the kernel removes all devices and processes when the case ends.
"""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
UNSHARE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
CASE_VARIABLE = "VLTAVA_ZONES_CASE"
CASE_TIMEOUT_SECONDS = 900


def wait_until(description: str, is_met: Callable[[], object], seconds: float = 90) -> None:
    deadline = time.monotonic() + seconds
    while not is_met():
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s until {description}")
        time.sleep(0.2)


def run_sandboxed(name: str, binary: str) -> bool:
    print(f"== {name}", flush=True)
    directory = tempfile.mkdtemp(prefix=f"vltava-zones-{name}-")
    command = [*UNSHARE, sys.executable, "-B", "-u", str(Path(sys.argv[0]).resolve())]
    environment = os.environ | {CASE_VARIABLE: name, "VLTAVA_BIN": binary, "VLTAVA_HOME": directory}
    began = time.monotonic()
    try:
        subprocess.run(command, cwd=directory, env=environment, timeout=CASE_TIMEOUT_SECONDS, check=True)
    except subprocess.SubprocessError:
        print(f"{name} FAILED after {time.monotonic() - began:.0f} s; the logs are in {directory}", flush=True)
        return False
    shutil.rmtree(directory)
    print(f"{name} finished in {time.monotonic() - began:.0f} s", flush=True)
    return True


def main(description: str | None, functions: list[Callable[[], None]]) -> None:
    cases = {function.__name__: function for function in functions}
    if CASE_VARIABLE in os.environ:
        assert os.getpid() == 1, "a case changes the network, so it must run in its sandbox"
        cases[os.environ[CASE_VARIABLE]]()
        return
    parser = argparse.ArgumentParser(description=description)
    parser.add_argument("names", nargs="*", metavar="NAME", help=f"{', '.join(cases)}; all by default")
    parser.add_argument("--no-install", action="store_true", help="use the clients of an earlier run")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.names if name not in cases]:
        parser.error(f"{unknown[0]} is unknown; choose from {', '.join(cases)}")
    if subprocess.run([*UNSHARE, "true"]).returncode != 0:
        print("SKIPPED: network namespaces need root")
        sys.exit(os.environ.get("VLTAVA_NO_SKIPS") == "1")
    if not arguments.no_install:
        subprocess.run([ROOT / "tests/zones/install"], check=True)
    binary = subprocess.check_output([ROOT / ".ci/binary", "release"], text=True).strip()
    os.environ["VLTAVA_CLUSTER_BIN"] = subprocess.check_output([ROOT / "tests/cluster/binary"], text=True).strip()
    results = [run_sandboxed(name, binary) for name in arguments.names or cases]
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    sys.exit(not all(results))
