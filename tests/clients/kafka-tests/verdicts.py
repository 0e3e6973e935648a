"""Judges the results by the list of expected failures."""

import re
import tomllib
from collections import Counter
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

HEADINGS = {
    "passed": "Passed",
    "wording": "Failed: other wording, order or internal numbers",
    "difference": "Failed: a documented difference",
    "unlisted": "Failed: not listed",
    "internals": "Not applicable: needs Kafka's internal classes",
    "kafka": "Not applicable: also fails with Kafka",
}
APPLICABLE = ["passed", "wording", "difference", "unlisted"]


@dataclass(frozen=True)
class Result:
    name: str
    outcome: str
    seconds: str
    reason: str


@dataclass(frozen=True)
class Group:
    """Tests that fail for one reason."""

    kind: str
    reason: str
    tests: list[str]
    failure: str

    def covers(self, result: Result) -> bool:
        """The failure must match too, so that a listed test cannot hide a new fault."""
        names = [result.name, result.name.partition("#")[0]]
        is_listed = any(fnmatchcase(name, f"*.{test}") for test in self.tests for name in names)
        return is_listed and re.search(self.failure, result.reason) is not None


def read_results(file: Path) -> list[Result]:
    """A test counts once, even if two runs have shared the file."""
    results = [Result(*line.split("\t")) for line in file.read_text().splitlines()] if file.exists() else []
    return list({result.name: result for result in results}.values())


def read_groups(file: Path) -> list[Group]:
    kinds = tomllib.loads(file.read_text())
    if unknown := set(kinds) - {"wording", "difference", "internals", "kafka"}:
        raise ValueError(f"{file} has unknown kinds: {unknown}")
    return [Group(kind, **group) for kind, groups in kinds.items() for group in groups]


def verdict(result: Result, groups: list[Group]) -> str:
    if result.outcome != "failed":
        return result.outcome
    return next((group.kind for group in groups if group.covers(result)), "unlisted")


def table(counts: Counter[str]) -> str:
    rows = [f"| {heading} | {counts[kind]:,} |" for kind, heading in HEADINGS.items()]
    applicable = sum(counts[kind] for kind in APPLICABLE)
    passed = counts["passed"]
    share = f"{passed:,} of {applicable:,} applicable tests passed ({passed / max(applicable, 1):.1%})."
    return "\n".join(["| Result | Tests |", "|---|---|", *rows, "", share])
