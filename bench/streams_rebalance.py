"""Compares the time until all tasks run after a Streams instance joins or leaves. Run it through bench/streams."""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

from brokers import kafka, vltava

RATIO_MAX = 0.5


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["binary", "kafka_jars", "streams"]:
        parser.add_argument(name, type=Path)
    parser.add_argument("--repetitions", type=int, default=9)
    args = parser.parse_args()
    java = ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{args.streams}/jars/*:{args.streams}/classes"]
    program = [*java, "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "StreamsRebalance", str(args.repetitions)]
    with vltava(args.binary) as ours, kafka(args.kafka_jars) as theirs, tempfile.TemporaryDirectory() as state:
        output = subprocess.check_output([*program, state, ours.servers, theirs.servers], text=True)
    samples = [line.split() for line in output.splitlines()]
    ratios = []
    for event in ["join", "leave"]:
        medians = []
        for name, broker in [("Vltava", ours), ("Kafka", theirs)]:
            seconds = [float(sample[2]) for sample in samples if sample[:2] == [broker.servers, event]]
            medians.append(statistics.median(seconds))
            print(f"{event}, {name}: median {medians[-1]:.2f} s ({min(seconds):.2f} to {max(seconds):.2f})")
        ratios.append(medians[0] / medians[1])
        print(f"{event}, ratio: {ratios[-1]:.2f} (at most {RATIO_MAX})")
    print(f"load average over 5 minutes: {os.getloadavg()[1]:.1f} on {os.cpu_count()} CPUs")
    return int(max(ratios) > RATIO_MAX)


if __name__ == "__main__":
    sys.exit(main())
