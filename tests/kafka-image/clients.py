"""Uses a cluster with librdkafka, through kcat, and tries every port of a container without credentials."""

import json
import subprocess
from collections.abc import Callable
from itertools import chain

from containers import Container, capture, output, wait_until

Kcat = Callable[..., subprocess.CompletedProcess[str]]


def host_kcat(*arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    """Runs kcat where only the published ports can be reached by name."""
    return capture(["kcat", *arguments], stdin)


def properties(settings: dict[str, str]) -> list[str]:
    return [f"-X{name}={value}" for name, value in settings.items()]


def sasl(user: str, password: str, mechanism: str = "PLAIN", protocol: str = "SASL_PLAINTEXT") -> list[str]:
    settings = {"security.protocol": protocol, "sasl.mechanism": mechanism}
    return properties({**settings, "sasl.username": user, "sasl.password": password})


def broker_ids(kcat: Kcat, *connection: str) -> list[int]:
    """Empty if the listener does not serve this client."""
    result = kcat(*connection, "-L", "-J", "-m", "5")
    return sorted(broker["id"] for broker in json.loads(result.stdout)["brokers"]) if result.returncode == 0 else []


def wait_for_brokers(ids: list[int], kcat: Kcat, *connection: str) -> None:
    wait_until(lambda: broker_ids(kcat, *connection) == ids, f"the cluster has the brokers {ids}")


def read(kcat: Kcat, topic: str, *connection: str) -> list[str]:
    return sorted(output(kcat(*connection, "-C", "-t", topic, "-e", "-q")).splitlines())


def round_trip(kcat: Kcat, topic: str, *connection: str) -> list[str]:
    """Produces to an empty topic and consumes it in a group. Returns the sorted values."""
    values = [f"value {number:02}" for number in range(30)]
    lines = "".join(f"key {value}:{value}\n" for value in values)
    output(kcat(*connection, "-P", "-t", topic, "-K", ":", "-Xenable.idempotence=true", stdin=lines))
    group = ["-G", f"{topic}-readers", "-Xauto.offset.reset=earliest", "-q", "-c", str(len(values)), topic]
    found = sorted(output(kcat(*connection, *group)).splitlines())
    assert found == values, found
    return values


def open_ports(container: Container, authority: str = "") -> set[int]:
    """The ports, including those on loopback, that serve a client without credentials in any protocol.

    The client trusts the CA that the node has generated, and the one in `authority`.
    """
    inside = ["nsenter", f"--net=/run/netns/{container.id}"]
    generated = [container.root.glob(f"{top}/**/node-credentials/ca.pem") for top in ("var", "bitnami", "tmp")]
    container.copy_in("/tmp/ca.pem", authority + "".join(file.read_text() for file in chain(*generated)))
    tls = "security.protocol=SSL\nssl.endpoint.identification.algorithm=\nssl.truststore.location=/tmp/ca.pem\n"
    container.copy_in("/tmp/anonymous-tls.properties", tls)

    def kcat(*arguments: str) -> subprocess.CompletedProcess[str]:
        return capture([*inside, "kcat", *arguments])

    def is_open(address: str) -> bool:
        handshake = capture([*inside, "openssl", "s_client", "-CAfile", f"{container.root}/tmp/ca.pem", address]).stdout
        has_tls = "BEGIN CERTIFICATE" in handshake
        # Otherwise the client itself would end the connection, and an open port would look closed.
        assert not has_tls or "Verification: OK" in handshake, f"the certificate of {address} is not trusted"
        kafka = properties({"security.protocol": "SSL", "enable.ssl.certificate.verification": "false"})
        if broker_ids(kcat, "-b", address, *(kafka if has_tls else [])):
            return True
        grpc = ["vltava", "--server", address, "--timeout", "3s"]
        grpc += ["--command-config", "/tmp/anonymous-tls.properties"] if has_tls else []
        commands = (["topics", "list"], ["quorum", "describe"])
        if any(container.execute(*grpc, *command).returncode == 0 for command in commands):
            return True
        url = f"{'https' if has_tls else 'http'}://{address}/api/topics"
        # gRPC refuses a request with status 200 too, but without a body.
        return bool(capture([*inside, "curl", "--fail", "--insecure", "--noproxy", "*", "-m", "3", url]).stdout)

    wildcards = ("0.0.0.0", "[::]", "*")
    listening = container.listening().items()
    return {port for port, host in listening if is_open(f"{container.address if host in wildcards else host}:{port}")}
