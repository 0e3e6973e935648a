"""Runs one test class in a JVM with its own network, processes and temporary directory."""

import os
import subprocess
from pathlib import Path

HERE = Path(__file__).resolve().parent
TARGET = HERE.parents[2] / "target/clients/kafka-tests"
EXIT_HUNG = 75

# The namespaces end with their first process, and that ends with this one, so no node outlives a run.
SANDBOX = [
    *["setpriv", "--pdeathsig", "KILL"],
    *["unshare", "--map-root-user", "--net", "--uts", "--pid", "--mount-proc", "--kill-child"],
    "sh",
    "-ec",
    'ip link set lo up; hostname localhost; mount -t tmpfs tmpfs "$0"; cd "$0"; "$@"',
]


def run(test_class: str, methods: str, results: Path, binary: Path | None) -> bool:
    """Returns whether the class ran to its end. Without a binary, Kafka's own servers run."""
    scratch = TARGET / "tmp"
    scratch.mkdir(exist_ok=True)
    folders = ["shim", "runner", "jars/*"] if binary else ["runner", "jars/*"]
    java = [
        *["java", "-ea", "-Xmx2g", "-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-XX:-UsePerfData"],
        *["-XX:+UnlockDiagnosticVMOptions", "-XX:-BytecodeVerificationRemote"],
        "--add-opens=java.security.jgss/sun.security.krb5=ALL-UNNAMED",
        # Kafka's fixtures would report the thread of the connection pool as a leak.
        "-Dhttp.keepAlive=false",
        # Mockito would attach it by process ID, which is the same in all namespaces.
        f"-javaagent:{next(TARGET.glob('jars/byte-buddy-agent-*.jar'))}",
        f"-Djava.io.tmpdir={scratch}",
        f"-Dlog4j2.configurationFile={HERE / 'log4j2.properties'}",
        f"-Dvltava.keys={TARGET / 'keys'}",
        f"-Dvltava.settings={HERE / 'settings'}",
        *["-cp", ":".join(str(TARGET / folder) for folder in folders)],
        *["vltava.Runner", test_class, methods, str(results)],
    ]
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("VLTAVA_", "KAFKA_"))}
    if binary:
        environment["VLTAVA_BIN"] = str(binary)
    results.touch()
    with results.with_suffix(".log").open("a") as log:
        code = EXIT_HUNG
        while code == EXIT_HUNG:
            code = subprocess.call(
                [*SANDBOX, str(scratch), *java], env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
    return code == 0
