"""Translates Java's property names into the keyword arguments that kafka-python and aiokafka have in common."""

from typing import Any


def connection_options(config: dict[str, str]) -> dict[str, Any]:
    return {
        "bootstrap_servers": config["bootstrap.servers"].split(","),
        "client_id": config["client.id"],
        "security_protocol": config["security.protocol"],
    }


def producer_options(config: dict[str, str]) -> dict[str, Any]:
    options = connection_options(config)
    options |= {"acks": "all", "enable_idempotence": config["enable.idempotence"] == "true"}
    if "transactional.id" in config:
        options["transactional_id"] = config["transactional.id"]
    return options


def consumer_options(config: dict[str, str]) -> dict[str, Any]:
    options = connection_options(config)
    options |= {"group_id": config["group.id"], "enable_auto_commit": False, "auto_offset_reset": "earliest"}
    if "isolation.level" in config:
        options["isolation_level"] = config["isolation.level"]
    if "metadata.max.age.ms" in config:
        options["metadata_max_age_ms"] = int(config["metadata.max.age.ms"])
    return options
