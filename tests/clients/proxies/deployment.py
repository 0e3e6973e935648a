"""A secured cluster and the proxies in front of it, on loopback addresses with the manual's ports."""

import os
import random
import shutil
import socket
import subprocess
from contextlib import ExitStack
from pathlib import Path

from programs import TARGET, Program, shown, soon

NAME = "vltava.example.com"
USER = "shop"
PASSWORD = "Moldau-430"
PORT = 7092
PAGE = "operating/load-balancers.md"
ROUTES = ("direct", "haproxy", "nginx", "traefik", "envoy")


def output_of(*command: str | Path, stdin: str = "") -> str:
    done = subprocess.run(command, input=stdin, capture_output=True, text=True)
    assert done.returncode == 0, f"{command}: {done.stderr}"
    return done.stdout


def is_listening(host: str) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((host, PORT)) == 0


class Deployment:
    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.folder = TARGET / "proxies/logs"
        # A subnet of its own keeps the fixed ports apart from those of other tests.
        self.subnet = f"127.{random.randrange(1, 255)}.{random.randrange(1, 255)}"
        self.nodes = [f"{self.subnet}.{node}" for node in (1, 2, 3)]
        shutil.rmtree(self.folder, ignore_errors=True)
        self.folder.mkdir(parents=True)
        self.start_cluster()
        self.create_proxy_certificate()

    def start_cluster(self) -> None:
        binary = os.environ["VLTAVA_BIN"]
        hosts = ",".join(f"{host}+{NAME}" for host in self.nodes)
        output_of(binary, "security", "init", "--hosts", hosts, "--dir", self.folder)
        voters = [f"{node}@{host}:7093" for node, host in enumerate(self.nodes, 1)]
        for node, host in enumerate(self.nodes, 1):
            config = self.folder / f"node-{host}.toml"
            lines = [
                f"node.id = {node}",
                f"log.dirs = ['data{node}']",
                f"controller.quorum.voters = {voters}",
                f"listeners = ['GRPC://{host}:{PORT}', 'CONTROLLER://{host}:7093', 'HTTP://{host}:8092']",
                "offsets.topic.num.partitions = 3",
            ]
            config.write_text("\n".join([config.read_text(), *lines]))
            self.stack.enter_context(Program(self.folder / f"node{node}.log", [binary, "server", "--config", config]))
        self.vltava("cluster", "health", "--wait", "--timeout", "60s")
        self.vltava("users", "create", USER, stdin=PASSWORD)
        self.vltava("acls", "add", "--allow", USER, "--producer", "--consumer", "--topic", "*", "--group", "*")

    def create_proxy_certificate(self) -> None:
        certificate = self.folder / "proxy.pem"
        subject = ["-subj", f"/CN={NAME}", "-addext", f"subjectAltName=DNS:{NAME}"]
        key = ["-newkey", "rsa:2048", "-nodes", "-keyout", str(self.folder / "proxy.key")]
        output_of("openssl", "req", "-x509", *subject, *key, "-out", certificate)

    def vltava(self, *arguments: str, stdin: str = "") -> str:
        servers = ",".join(f"{host}:{PORT}" for host in self.nodes)
        login = self.folder / "admin.properties"
        return output_of(
            os.environ["VLTAVA_BIN"], "--server", servers, "--command-config", login, *arguments, stdin=stdin
        )

    def host(self, route: str) -> str:
        return self.nodes[0] if route == "direct" else f"{self.subnet}.{10 + ROUTES.index(route)}"

    def authority(self, route: str) -> Path:
        """What a client has to trust on this route."""
        return self.folder / ("ca.pem" if route in ("direct", "haproxy") else "proxy.pem")

    def manual_config(self, marker: str, bind: str = "", local_bind: str = "") -> str:
        """The manual's config that contains `marker`, with this deployment's addresses and files."""
        config = shown(PAGE, marker)
        assert bind in config, f"the manual's config has no '{bind}'"
        config = config.replace(bind, local_bind).replace("10.0.0.", f"{self.subnet}.")
        return config.replace("/etc/vltava", str(self.folder))

    def write(self, name: str, text: str) -> Path:
        (self.folder / name).write_text(text)
        return self.folder / name

    def proxy_command(self, route: str) -> list[str | Path]:
        host = self.host(route)
        if route == "haproxy":
            config = self.manual_config("httpchk", "bind :", f"bind {host}:")
            return ["haproxy", "-db", "-f", self.write("haproxy.cfg", config)]
        if route == "nginx":
            config = self.manual_config("grpc_pass", "listen ", f"listen {host}:")
            kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
            paths = "".join(f"{kind}_temp_path nginx-{kind};\n" for kind in kinds)
            process = "daemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr warn;\nevents {}\n"
            config = f"{process}http {{\naccess_log off;\n{paths}{config}}}\n"
            return ["nginx", "-e", "stderr", "-p", self.folder, "-c", self.write("nginx.conf", config)]
        if route == "traefik":
            self.write("routes.yml", self.manual_config("serversTransports"))
            config = self.manual_config("entryPoints", 'address: ":', f'address: "{host}:')
            config += "global: {checkNewVersion: false, sendAnonymousUsage: false}\n"
            return ["traefik", "--configFile", self.write("traefik.yml", config)]
        config = self.manual_config("static_resources", "address: 0.0.0.0", f"address: {host}")
        return ["envoy", "--disable-hot-restart", "--concurrency", "1", "-c", self.write("envoy.yml", config)]

    def start_proxy(self, route: str) -> None:
        proxy = self.stack.enter_context(Program(self.folder / f"{route}.log", self.proxy_command(route)))

        def is_ready() -> bool:
            proxy.running()
            return is_listening(self.host(route))

        soon(f"{route} listens", is_ready)
