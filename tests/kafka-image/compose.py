"""Starts the Kafka services of a compose file with Vltava's image in place of theirs. Other services are left out."""

import json
import re
from graphlib import TopologicalSorter
from pathlib import Path
from typing import Any

from containers import Mount, Network, Spec, capture, output, wait_until
from image import TOOLS

KAFKA_IMAGE = re.compile(r"(^|/)(apache/kafka|confluentinc/cp-kafka|bitnami(legacy)?/kafka)(:|$)")
Service = dict[str, Any]


def read_services(file: Path) -> dict[str, Service]:
    command = [str(TOOLS / "compose/bin/docker-compose"), "--file", str(file), "config", "--format", "json"]
    services = json.loads(output(capture(command)).replace("$$", "$"))["services"]
    return {name: service for name, service in services.items() if KAFKA_IMAGE.search(service.get("image", ""))}


def up(network: Network, services: dict[str, Service]) -> None:
    """As `compose up --wait`: starts the services in order, and waits for their health checks."""
    dependencies = {name: service.get("depends_on", {}).keys() & services.keys() for name, service in services.items()}
    for name in TopologicalSorter(dependencies).static_order():
        for other in dependencies[name]:
            if services[name]["depends_on"][other]["condition"] == "service_healthy":
                wait_until_healthy(network, other, services[other])
        network.start(to_spec(network, name, services[name]))
    for name, service in services.items():
        if "healthcheck" in service:
            wait_until_healthy(network, name, service)


def wait_until_healthy(network: Network, name: str, service: Service) -> None:
    kind, *command = service["healthcheck"]["test"]
    if kind == "CMD-SHELL":
        command = ["/bin/sh", "-c", *command]
    wait_until(lambda: network.containers[name].execute(*command).returncode == 0, f"{name} is healthy")


def to_spec(network: Network, name: str, service: Service) -> Spec:
    mounts = [
        Mount(network.directory / volume["source"], volume["target"], volume["type"] == "volume")
        for volume in service.get("volumes", [])
    ]
    return Spec(
        name,
        environment={key: value for key, value in service.get("environment", {}).items() if value is not None},
        command=(service.get("entrypoint") or []) + (service.get("command") or []),
        user=service.get("user"),
        hostname=service.get("hostname"),
        aliases=[service.get("container_name", name)],
        mounts=mounts,
        ports={int(port["published"]): port["target"] for port in service.get("ports", []) if "published" in port},
    )
