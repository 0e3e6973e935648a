"""Runs the code blocks of the migration guide as printed, with this machine's addresses, paths and user."""

import os
import re
import shlex
import subprocess
import sys

from brokers import LATEST, PLAINTEXT, SECURED
from programs import HERE, PATIENCE, PORT, ROOT, TARGET, equal, shown

PAGE = "operating/migrate.md"
CONNECT_URL = f"http://127.0.0.1:{PORT + 5}"
PRELUDE = f"""
sudo() {{ "$@"; }}
vltava() {{ {shlex.quote(str(HERE / "cluster"))} vltava "$@"; }}
kafka-acls.sh() {{
    java -XX:TieredStopAtLevel=1 -cp {shlex.quote(f"{TARGET}/java/{LATEST}/jars/*")} \
        org.apache.kafka.tools.AclCommand "$@"
}}
"""


class Guide:
    def __init__(self, directory, servers):
        self.directory = directory
        self.unused = set(re.findall(r"```\w+\n(.*?)```", (ROOT / "docs" / PAGE).read_text(), re.S))
        self.replacements = {
            "kafka1:9093 --command-config": f"{PLAINTEXT} --command-config",
            "kafka1:9093": SECURED,
            "kafka1:9092": PLAINTEXT,
            "10.0.0.1:9092": servers,
            "http://connect1:8083": CONNECT_URL,
            "/etc/vltava": str(directory),
            "-o vltava": f"-o {os.getuid()}",
        }

    def text(self, part):
        block = shown(PAGE, part)
        self.unused.discard(block)
        for printed, local in self.replacements.items():
            block = block.replace(printed, local)
        return block

    def run(self, part):
        command = ["bash", "-ec", PRELUDE + self.text(part)]
        ran = subprocess.run(command, cwd=self.directory, capture_output=True, text=True, timeout=3 * PATIENCE)
        print(ran.stdout, file=sys.stderr)
        equal(f"exit status of `{part}` ({ran.stderr[-600:]})", ran.returncode, 0)
        return ran.stdout
