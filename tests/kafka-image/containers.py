"""What a broker sees of a container engine: root directories, namespaces, names, volumes and published ports.

The calling process must be in its own mount and network namespaces. They play the part of the host.
"""

import contextlib
import os
import secrets
import signal
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path

from image import PATH, Image, build, mount_overlay, run

TIMEOUT = 120
LOCALHOST = "127.0.0.1 localhost\n::1 localhost\n"


def wait_until(condition: Callable[[], object], description: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {description}"
        time.sleep(0.2)


def capture(command: list[str], stdin: str = "") -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input=stdin, capture_output=True, errors="replace", timeout=TIMEOUT, check=False)


def output(result: subprocess.CompletedProcess[str]) -> str:
    """The standard output of a command that must have succeeded."""
    assert result.returncode == 0, f"{result.args[-12:]}: exit code {result.returncode}\n{result.stdout}{result.stderr}"
    return result.stdout


class Host:
    """A bridge, and a directory in memory with the image."""

    def __init__(self) -> None:
        # Both mounts disappear with the namespace, and leave nothing to clean up.
        run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "/run")
        self.directory = Path("/run/kafka-image")
        self.image: Image = build(self.directory / "image")
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", "bridge0", "type", "bridge")
        run("ip", "address", "add", "10.73.0.1/24", "dev", "bridge0")
        run("ip", "link", "set", "bridge0", "up")
        self.addresses = (f"10.73.0.{number}" for number in range(2, 255))


@dataclass
class Mount:
    source: Path
    target: str
    is_volume: bool = False


@dataclass
class Spec:
    name: str
    environment: dict[str, str] = field(default_factory=dict)
    command: list[str] | None = None
    user: str | None = None
    hostname: str | None = None
    aliases: list[str] = field(default_factory=list)
    mounts: list[Mount] = field(default_factory=list)
    # The container's port for each of the host's.
    ports: dict[int, int] = field(default_factory=dict)


class Network:
    """Containers that find each other by name. As with an engine, a name resolves once its container has started."""

    def __init__(self, host: Host) -> None:
        self.host = host
        self.directory = Path(tempfile.mkdtemp(dir=host.directory))
        self.hosts = self.directory / "hosts"
        self.hosts.write_text(LOCALHOST)
        self.containers: dict[str, Container] = {}

    def __enter__(self) -> Network:
        return self

    def __exit__(self, failure: type[BaseException] | None, *_: object) -> None:
        for name, container in self.containers.items():
            if failure:
                print(f"--- the log of {name} ends with:", *container.log().splitlines()[-25:], sep="\n")
            container.remove()

    def start(self, spec: Spec) -> Container:
        self.containers[spec.name] = Container(self, spec)
        return self.containers[spec.name]

    def remove_containers(self) -> None:
        """As `compose down`, which keeps the volumes."""
        for container in self.containers.values():
            container.remove()
        self.containers.clear()
        self.hosts.write_text(LOCALHOST)

    def kcat(self, *arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs kcat as another container would: with the names of this network, and without the published ports."""
        if "client" not in self.containers:
            self.start(Spec("client", command=["sleep", "infinity"]))
        enter = ["nsenter", f"--target={self.containers['client'].pid}", "--net", "unshare", "--mount"]
        script = 'mount --bind "$0" /etc/hosts && exec kcat "$@"'
        return capture([*enter, "sh", "-c", script, str(self.hosts), *arguments], stdin)


class Container:
    def __init__(self, network: Network, spec: Spec) -> None:
        image = network.host.image
        self.spec = spec
        self.id = secrets.token_hex(6)
        self.hostname = spec.hostname or self.id
        self.address = next(network.host.addresses)
        self.user = spec.user or image.user
        self.directory = network.directory / self.id
        self.root = mount_overlay(image.layers, self.directory)
        anonymous = [Mount(self.directory / f"volume{index}", path, True) for index, path in enumerate(image.volumes)]
        mounts = {mount.target: mount for mount in [*anonymous, *spec.mounts, Mount(network.hosts, "/etc/hosts")]}
        for target in sorted(mounts):
            self._mount(mounts[target])
        run("mount", "--bind", "/dev", self.root / "dev")
        self._connect()
        with network.hosts.open("a") as hosts:
            print(self.address, self.hostname, spec.name, *spec.aliases, file=hosts)
        self.listeners = [publish(outer, (self.address, inner)) for outer, inner in spec.ports.items()]

        enter = ["nsenter", f"--net=/run/netns/{self.id}", "unshare", "--uts", "--pid", "--fork", "--kill-child"]
        named = [f"--mount-proc={self.root}/proc", "sh", "-c", 'hostname "$0" && exec "$@"', self.hostname]
        with (self.directory / "log").open("w") as log:
            command = [*enter, *named, *self._inside(spec.command or image.command)]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children")
        self.pid = 0
        while not self.pid and self.is_running():
            self.pid = int(children.read_text() or 0)

    def _mount(self, mount: Mount) -> None:
        target = self.root / mount.target.lstrip("/")
        if mount.source.is_file():
            target.parent.mkdir(parents=True, exist_ok=True)
            target.touch()
        else:
            target.mkdir(parents=True, exist_ok=True)
        # A new volume gets the content and owner of the image's directory.
        if mount.is_volume and not mount.source.exists():
            run("cp", "-a", target, mount.source)
        run("mount", "--bind", mount.source, target)

    def _connect(self) -> None:
        run("ip", "netns", "add", self.id)
        run("ip", "link", "add", f"v{self.id}", "type", "veth", "peer", "name", "eth0", "netns", self.id)
        run("ip", "link", "set", f"v{self.id}", "master", "bridge0", "up")
        run("ip", "-n", self.id, "address", "add", f"{self.address}/24", "dev", "eth0")
        for interface in ("lo", "eth0"):
            run("ip", "-n", self.id, "link", "set", interface, "up")

    def _inside(self, command: list[str]) -> list[str]:
        environment = {"PATH": PATH, "HOSTNAME": self.hostname, "HOME": "/", **self.spec.environment}
        variables = [f"{name}={value}" for name, value in environment.items()]
        return ["chroot", f"--userspec={self.user}", "--groups=", str(self.root), "env", "-i", *variables, *command]

    def execute(self, *command: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        self.assert_running()
        enter = ["nsenter", f"--target={self.pid}", "--net", "--uts", "--pid", "--mount"]
        return capture([*enter, *self._inside(list(command))], stdin)

    def shell(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return self.execute("/bin/sh", "-c", script, stdin=stdin)

    def copy_in(self, path: str, text: str) -> None:
        """Creates an executable file that belongs to root, all at once."""
        temporary = self.root / "copied"
        temporary.write_text(text)
        temporary.chmod(0o755)
        temporary.rename(self.root / path.lstrip("/"))

    def log(self) -> str:
        return (self.directory / "log").read_text(errors="replace")

    def is_running(self) -> bool:
        return self.process.poll() is None

    def assert_running(self) -> bool:
        assert self.is_running(), f"{self.spec.name} has ended with exit code {self.process.returncode}"
        return True

    def wait_for_log(self, text: str) -> None:
        wait_until(lambda: text in self.log() or not self.assert_running(), f"{self.spec.name} logs `{text}`")

    def wait(self) -> int:
        return self.process.wait(TIMEOUT)

    def stop(self) -> int:
        os.kill(self.pid, signal.SIGTERM)
        return self.wait()

    def listening(self) -> dict[int, str]:
        """The address that each listening TCP port is bound to."""
        sockets = output(capture(["nsenter", f"--net=/run/netns/{self.id}", "ss", "-Hltn"])).splitlines()
        return {int(port): host for host, _, port in (line.split()[3].rpartition(":") for line in sockets)}

    def remove(self) -> None:
        if self.is_running():
            os.kill(self.pid, signal.SIGKILL)
            self.wait()
        for listener in self.listeners:
            listener.shutdown(socket.SHUT_RDWR)
            listener.close()
        run("ip", "netns", "delete", self.id)
        run("umount", "--lazy", self.root)


def publish(port: int, target: tuple[str, int]) -> socket.socket:
    """Forwards a port of the host's loopback interface, until the returned socket is shut down."""
    listener = socket.create_server(("127.0.0.1", port))

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def forward(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError), socket.create_connection(target) as server:
            threading.Thread(target=copy, args=(server, client), daemon=True).start()
            copy(client, server)

    def accept() -> None:
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=forward, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
    return listener
