"""A network namespace for each host, a bridge for each zone, and a delayed uplink from each zone to a core bridge."""

import re
import subprocess
import sys
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import product
from pathlib import Path

SUBNET = "198.18.0"
UNUSED_MAC = "02:00:00:00:ff:ff"
# Large frames keep the CPU cost of the delay lines low.
MTU = 32000


@dataclass(frozen=True)
class Host:
    number: int
    zone: str

    @property
    def namespace(self) -> str:
        return f"host{self.number}"

    @property
    def address(self) -> str:
        return f"{SUBNET}.{self.number}"

    @property
    def mac(self) -> str:
        return f"02:00:00:00:00:{self.number:02x}"

    def command(self, *arguments: object) -> list[str]:
        return ["nsenter", f"--net=/run/netns/{self.namespace}", "--", *map(str, arguments)]

    def received_bytes(self, pid: int) -> dict[tuple[str, str], int]:
        """The kernel's count for each open connection of a process, by local port and peer address."""
        sockets = subprocess.check_output(self.command("ss", "-tinpHO"), text=True)
        pattern = rf":(\d+) +(?:\[::ffff:)?([\d.]+)\]?:\d+ .*pid={pid},.* bytes_received:(\d+)"
        return {(port, peer): int(count) for port, peer, count in re.findall(pattern, sockets)}


def ip(*commands: str, host: Host | None = None) -> None:
    command = ["ip", "-batch", "-"]
    subprocess.run(host.command(*command) if host else command, input="\n".join(commands), text=True, check=True)


class Network:
    def __init__(self, hosts: list[Host], round_trip_ms: int) -> None:
        self.hosts = hosts
        self.cuts: set[frozenset[Host]] = set()
        # Other programs share the machine's directory of namespace names.
        Path("/run/netns").mkdir(exist_ok=True)
        subprocess.run(["mount", "-t", "tmpfs", "vltava-zones", "/run/netns"], check=True)
        ip("link set lo up", "link add core up type bridge")
        # A round trip crosses two uplinks in each direction.
        for zone in {host.zone for host in hosts}:
            add_zone(zone, round_trip_ms / 4)
        for host in hosts:
            ip(
                f"netns add {host.namespace}",
                f"link add port{host.number} type veth peer name eth0 address {host.mac} netns {host.namespace}",
                f"link set port{host.number} master zone-{host.zone} up mtu {MTU}",
            )
            ip("link set lo up", f"link set eth0 up mtu {MTU}", f"addr add {host.address}/24 dev eth0", host=host)
        self.write_neighbours()

    def cut(self, inside: Iterable[Host], outside: Iterable[Host]) -> None:
        """Silently drops packets in both directions. Hosts that are in both groups count as inside."""
        inside = set(inside)
        self.cuts.update(map(frozenset, product(inside, set(outside) - inside)))
        self.write_neighbours()

    def heal(self) -> None:
        self.cuts.clear()
        self.write_neighbours()

    def write_neighbours(self) -> None:
        for host in self.hosts:
            commands = []
            for peer in set(self.hosts) - {host}:
                mac = UNUSED_MAC if frozenset([host, peer]) in self.cuts else peer.mac
                commands.append(f"neigh replace {peer.address} lladdr {mac} nud permanent dev eth0")
            ip(*commands, host=host)


def add_zone(zone: str, delay_ms: float) -> None:
    ip(
        f"link add zone-{zone} up type bridge",
        f"tuntap add near-{zone} mode tap",
        f"tuntap add far-{zone} mode tap",
        f"link set near-{zone} master zone-{zone} up mtu {MTU}",
        f"link set far-{zone} master core up mtu {MTU}",
    )
    delay_line = Path(__file__).with_name("delay_line.py")
    subprocess.Popen([sys.executable, delay_line, f"near-{zone}", f"far-{zone}", str(delay_ms)])
