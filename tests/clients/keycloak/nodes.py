"""Three nodes with the properties of `vltava security init`, and those of the manual's page on single sign-on."""

import os
import subprocess
from pathlib import Path

from programs import PATIENCE, PORT, Program, shown
from provider import ORIGIN

VLTAVA = os.environ["VLTAVA_BIN"]
IDS = (1, 2, 3)
LISTENERS = ("KAFKA", "GRPC", "CONTROLLER", "HTTP")
ADMIN = "admin.properties"


def address(node: int, listener: str) -> str:
    return f"127.0.0.1:{PORT + len(LISTENERS) * node + LISTENERS.index(listener)}"


def addresses(listener: str) -> str:
    return ",".join(address(node, listener) for node in IDS)


def command(line: str, config: str) -> list[str]:
    return [VLTAVA, "--server", addresses("GRPC"), "--command-config", config, *line.split()]


def attempt(line: str, config: str = ADMIN) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command(line, config), input="", capture_output=True, text=True, timeout=3 * PATIENCE)


def vltava(line: str, config: str = ADMIN) -> str:
    done = attempt(line, config)
    assert done.returncode == 0, f"{line}: status {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout


def from_manual(part: str) -> str:
    return shown("operating/oauth.md", part).replace("https://id.example.com", ORIGIN)


def client_properties(client: str) -> str:
    text = from_manual("clientSecret").replace('"billing"', f'"{client}"')
    return text.replace("provider-ca.pem", str(Path("provider/ca.pem").resolve()))


def write(name: str, text: str) -> str:
    Path(name).write_text(text)
    return name


def start(node: int) -> Program:
    config = f"""
        {Path("node-127.0.0.1.toml").read_text()}
        {from_manual("openid-configuration")}
        sasl.oauthbearer.jwks.endpoint.ssl.truststore.location = "provider/ca.pem"
        sasl.oauthbearer.clock.skew.seconds = 5
        node.id = {node}
        log.dirs = ["data-{node}"]
        controller.quorum.voters = {[f"{voter}@{address(voter, 'CONTROLLER')}" for voter in IDS]}
        listeners = {[f"{listener}://{address(node, listener)}" for listener in LISTENERS]}"""
    return Program(Path(f"node-{node}.log"), [VLTAVA, "server", "--config", write(f"node-{node}.toml", config)])
