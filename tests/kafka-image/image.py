"""Builds the last stage of deploy/container/kafka/Containerfile as a layer over the Debian base from `install`."""

import json
import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TOOLS = ROOT / "target/kafka-image"
SOURCE = ROOT / "deploy/container/kafka"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


def mount_overlay(layers: list[Path], place: Path) -> Path:
    """Returns a root directory whose changes go to `place`/changes. The first layer is the top one."""
    for name in ("changes", "work", "root"):
        (place / name).mkdir(parents=True)
    options = f"lowerdir={':'.join(map(str, layers))},upperdir={place}/changes,workdir={place}/work"
    run("mount", "-t", "overlay", "overlay", "-o", options, place / "root")
    return place / "root"


@dataclass
class Image:
    layers: list[Path]
    user: str = "0:0"
    command: list[str] = field(default_factory=list)
    volumes: list[str] = field(default_factory=list)


def build(place: Path) -> Image:
    root = mount_overlay([TOOLS / "base"], place)
    image = Image([place / "changes", TOOLS / "base"])
    last_stage = (SOURCE / "Containerfile").read_text().split("\nFROM ")[-1]
    for line in last_stage.splitlines()[1:]:
        match line.split(" ", 1):
            case ["#" | "EXPOSE" | "HEALTHCHECK", _]:
                pass
            case ["ARG" | "RUN", rest] if "PACKAGES" in rest:
                pass  # The base has them.
            case ["COPY", "--from=build /image/ /"]:
                run(SOURCE / "files", os.environ["VLTAVA_BIN"], root)
            case ["RUN", command]:
                run("chroot", root, "env", "-i", f"PATH={PATH}", "sh", "-c", command)
            case ["USER", user]:
                image.user = user
            case ["VOLUME", volume]:
                image.volumes.append(volume)
            case ["CMD", command]:
                image.command = json.loads(command)
            case _:
                raise ValueError(f"this instruction is not implemented: {line}")
    run("umount", root)
    return image
