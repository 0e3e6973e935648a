"""Runs Apache Kafka's integration tests against Vltava, and fails if a test fails that expected.toml does not list.

The results are kept for each binary, so the same command resumes an interrupted run.
"""

import argparse
import hashlib
import os
import re
import signal
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import astuple
from fnmatch import fnmatchcase
from pathlib import Path

import jvm
from jvm import HERE, TARGET
from verdicts import Group, Result, read_groups, read_results, table, verdict

ALL_METHODS = ".*"


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/clients/kafka-tests/run", description=__doc__)
    parser.add_argument(
        "classes", nargs="*", metavar="CLASS", help="a class name with or without its package, such as 'Offset*Test'"
    )
    parser.add_argument("--selection", action="store_true", help="run the classes in the file `selection`")
    parser.add_argument("--methods", default=ALL_METHODS, metavar="REGEX", help="run only the methods with these names")
    parser.add_argument("--kafka", action="store_true", help="run against Apache Kafka, as a control")
    parser.add_argument(
        "--again", choices=["all", "failed", "unlisted"], help="discard these results of an earlier run"
    )
    parser.add_argument("--results", type=Path, metavar="DIR", help="where results and logs are kept")
    parser.add_argument(
        "--jobs", type=int, default=2 * (os.cpu_count() or 1), help="classes at once (default: two per core)"
    )
    return parser.parse_args()


def select(patterns: list[str]) -> list[str]:
    published = (TARGET / "classes").read_text().split()
    selected = []
    for pattern in patterns or ["*"]:
        matches = [name for name in published if fnmatchcase(f".{name}", f"*.{pattern}")]
        if not matches:
            sys.exit(f"no class matches {pattern}; {TARGET / 'classes'} lists them")
        selected += matches
    return list(dict.fromkeys(selected))


def default_directory(binary: Path | None) -> Path:
    """Results hold only for the binary and the shim that produced them."""
    digest = hashlib.sha256()
    for file in [*([binary] if binary else []), HERE / "settings", HERE / "pom.xml", *sorted(HERE.rglob("*.java"))]:
        digest.update(file.read_bytes())
    return TARGET / "results" / f"{'vltava' if binary else 'kafka'}-{digest.hexdigest()[:12]}"


def run_class(name: str, arguments: argparse.Namespace, binary: Path | None, groups: list[Group]) -> list[Result]:
    file = arguments.results / f"{name}.tsv"
    complete = file.with_suffix(".complete")

    def is_selected(result: Result) -> bool:
        method = result.name.partition("#")[0].rpartition(".")[2]
        return result.name == name or re.fullmatch(arguments.methods, method) is not None

    earlier = read_results(file)
    kept = [
        it for it in earlier if not (is_selected(it) and arguments.again in ["all", it.outcome, verdict(it, groups)])
    ]
    if kept != earlier:
        complete.unlink(missing_ok=True)
        file.write_text("".join("\t".join(astuple(result)) + "\n" for result in kept))
    has_ended = complete.exists() or jvm.run(name, arguments.methods, file, binary)
    results = [result for result in read_results(file) if is_selected(result)]
    if not has_ended:
        results.append(Result(name, "failed", "0", f"the JVM ended early; see {file.with_suffix('.log')}"))
    elif arguments.methods == ALL_METHODS:
        complete.touch()
    counts = Counter(verdict(result, groups) for result in results)
    print(f"{name}: {', '.join(f'{count} {kind}' for kind, count in counts.items()) or 'no tests'}", flush=True)
    return results


def main() -> int:
    # The JVMs end with this process, so an interrupt need not wait for them.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    arguments = parse_arguments()
    subprocess.check_call([HERE / "install"])
    classes = select(arguments.classes + ((HERE / "selection").read_text().split() if arguments.selection else []))
    binary = (
        None
        if arguments.kafka
        else Path(subprocess.check_output([".ci/binary", "release"], text=True).strip()).resolve()
    )
    groups = [group for group in read_groups(HERE / "expected.toml") if binary or group.kind == "kafka"]
    arguments.results = (arguments.results or default_directory(binary)).resolve()
    arguments.results.mkdir(parents=True, exist_ok=True)
    print(f"{len(classes)} classes; results and logs are in {arguments.results}", flush=True)
    with ThreadPoolExecutor(arguments.jobs) as pool:
        results = [
            result
            for of_class in pool.map(lambda name: run_class(name, arguments, binary, groups), classes)
            for result in of_class
        ]
    for result in results:
        if verdict(result, groups) == "unlisted":
            print(f"FAILED {result.name}: {result.reason[:400]}")
    counts = Counter(verdict(result, groups) for result in results)
    print(f"\n{table(counts)}")
    return 1 if counts["unlisted"] or not results else 0


if __name__ == "__main__":
    sys.exit(main())
