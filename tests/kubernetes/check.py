"""Checks deploy/kubernetes/vltava.yaml: against the schemas, itself and the image, and by running its pods.

A pod is a process with its arguments and config file. Only addresses and mounted folders are replaced, by local ones.
"""

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path
from typing import Any

import kubernetes_validate
import yaml

ROOT = Path(__file__).resolve().parents[2]
BINARY = os.environ["VLTAVA_BIN"]
SCHEMAS = ["1.31", "1.37"]  # the oldest Kubernetes that the manifest is for, and the newest that the checker knows
NAMESPACE = "streams"
PATIENCE = 60  # seconds

DOCUMENTS = list(yaml.safe_load_all((ROOT / "deploy/kubernetes/vltava.yaml").read_text()))
OBJECTS = {document["kind"]: document for document in DOCUMENTS}
SET, SERVICE = OBJECTS["StatefulSet"], OBJECTS["Service"]
TEMPLATE = SET["spec"]["template"]
[CONTAINER] = TEMPLATE["spec"]["containers"]
PORTS = {port["name"]: port["containerPort"] for port in CONTAINER["ports"]}
IMAGE = (ROOT / "deploy/container/Containerfile").read_text()
ENTRYPOINT = re.findall(r'^ENTRYPOINT \["(.*)"\]', IMAGE, re.M)[0]


def equal(what: str, found: Any, expected: Any) -> None:
    if found != expected:
        raise AssertionError(f"{what}: {found!r} instead of {expected!r}")


def schemas() -> None:
    for version in SCHEMAS:
        for document in DOCUMENTS:
            kubernetes_validate.validate(document, version, strict=True)


def references() -> None:
    """What no schema sees."""
    labels = TEMPLATE["metadata"]["labels"]
    equal("the Service's selector", SERVICE["spec"]["selector"], labels)
    for kind in ["StatefulSet", "PodDisruptionBudget"]:
        equal(f"the selector of the {kind}", OBJECTS[kind]["spec"]["selector"]["matchLabels"], labels)
    equal("serviceName", SET["spec"]["serviceName"], SERVICE["metadata"]["name"])
    equal("the Service's ports", {port["name"]: port["port"] for port in SERVICE["spec"]["ports"]}, PORTS)
    equal(
        "pods find each other before they are ready",
        (SERVICE["spec"]["clusterIP"], SERVICE["spec"]["publishNotReadyAddresses"], SET["spec"]["podManagementPolicy"]),
        ("None", True, "Parallel"),
    )
    equal(
        "the image's user",
        re.findall(r"^USER (.*)", IMAGE, re.M),
        ["{runAsUser}:{runAsGroup}".format(**TEMPLATE["spec"]["securityContext"])],
    )
    equal("the program of preStop", CONTAINER["lifecycle"]["preStop"]["exec"]["command"][0], ENTRYPOINT)
    equal("/tmp is mounted", "/tmp" in [mount["mountPath"] for mount in CONTAINER["volumeMounts"]], True)


def update_strategy() -> None:
    """Only deploy/kubernetes/rollout replaces pods."""
    equal("the update strategy", SET["spec"].get("updateStrategy"), {"type": "OnDelete"})


class Pod:
    def __init__(self, index: int, folder: Path, pods: list[Pod]) -> None:
        self.index, self.name, self.pods = index, f"{SET['metadata']['name']}-{index}", pods
        self.folder = folder / self.name
        self.process: subprocess.Popen[bytes] | None = None
        # Bound until the end, so that nobody else gets the ports. The node may bind them too: these never listen.
        self.sockets = {port: socket.socket() for port in PORTS.values()}
        for reserved in self.sockets.values():
            reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            reserved.bind(("127.0.0.1", 0))

    def address(self, port: int) -> str:
        return f"127.0.0.1:{self.sockets[port].getsockname()[1]}"

    def local(self, text: str) -> str:
        """Replaces addresses that the pod would reach, and mounted folders."""
        service = SERVICE["metadata"]["name"]
        hosts = {"": self, "127.0.0.1": self}
        hosts |= {f"{pod.name}.{service}{domain}": pod for pod in self.pods for domain in ["", f".{NAMESPACE}.svc"]}
        text = re.sub(r"([\w.-]*):(\d{4})\b", lambda found: hosts[found[1]].address(int(found[2])), text)
        mounts = {mount["mountPath"]: str(self.folder / mount["name"]) for mount in CONTAINER["volumeMounts"]}
        return re.sub("|".join(mounts), lambda found: mounts[found[0]], text)

    def start(self) -> None:
        for claim in SET["spec"]["volumeClaimTemplates"]:
            (self.folder / claim["metadata"]["name"] / "lost+found").mkdir(parents=True, exist_ok=True)
        for volume in TEMPLATE["spec"]["volumes"]:
            if "emptyDir" in volume:
                continue
            equal("the ConfigMap's name", volume["configMap"]["name"], OBJECTS["ConfigMap"]["metadata"]["name"])
            (self.folder / volume["name"]).mkdir(exist_ok=True)
            for name, text in OBJECTS["ConfigMap"]["data"].items():
                (self.folder / volume["name"] / name).write_text(self.local(text))
        fields = {
            "metadata.name": self.name,
            "metadata.namespace": NAMESPACE,
            "metadata.labels['apps.kubernetes.io/pod-index']": str(self.index),
            # The label is missing before Kubernetes 1.35, and the variable is then empty.
            "metadata.labels['topology.kubernetes.io/zone']": f"zone-{self.index}" if self.index > 1 else "",
        }
        variables = {it["name"]: fields[it["valueFrom"]["fieldRef"]["fieldPath"]] for it in CONTAINER["env"]}
        arguments = [
            self.local(re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], it)) for it in CONTAINER["args"]
        ]
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen([BINARY, *arguments], env=variables, stdout=log, stderr=log)

    def wait_for(self, probe: str) -> None:
        request = CONTAINER[probe]["httpGet"]
        url = f"http://{self.address(PORTS[request['port']])}{request['path']}"
        end = time.monotonic() + PATIENCE
        while True:
            try:
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=PATIENCE).close()
                return
            except OSError as error:
                if self.process is None or self.process.poll() is not None or time.monotonic() > end:
                    raise AssertionError(
                        f"{probe} of {self.name}: {error}\n{(self.folder / 'log').read_text()[-2000:]}"
                    ) from None
            time.sleep(0.05)

    def execute(self, *arguments: str, text: str = "") -> str:
        done = subprocess.run(
            [BINARY, *map(self.local, arguments)],
            env={},
            input=text,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE,
        )
        equal(f"the exit code of {arguments}, which says {done.stderr!r}", done.returncode, 0)
        return done.stdout

    def stop(self) -> None:
        assert self.process
        self.execute(*CONTAINER["lifecycle"]["preStop"]["exec"]["command"][1:])
        self.process.terminate()
        equal(f"the exit code of {self.name}", self.process.wait(2 * PATIENCE), 0)


def pods_run() -> None:
    """They form a cluster, and one is replaced as in an update."""
    pods: list[Pod] = []
    with tempfile.TemporaryDirectory() as folder:
        first = SET["spec"]["ordinals"]["start"]
        pods += [Pod(index, Path(folder), pods) for index in range(first, first + SET["spec"]["replicas"])]
        try:
            for pod in pods:
                pod.start()
                pod.wait_for("livenessProbe")  # the first one has no quorum yet
            for pod in pods:
                pod.wait_for("readinessProbe")
            here = ["--server", "127.0.0.1:7092", "--timeout", f"{PATIENCE}s"]
            pods[0].execute(*here, "cluster", "health", "--wait")
            brokers = json.loads(pods[0].execute(*here, "brokers", "list", "--output", "json"))["brokers"]
            equal("the racks", [broker["rack"] for broker in brokers], [None, "zone-2", "zone-3"])
            pods[0].execute(*here, "topics", "create", "greetings")
            pods[0].execute(*here, "produce", "greetings", text="hello\n")
            pods[-1].execute(*here, "cluster", "health", "--wait", "--before-stop", str(pods[-1].index))
            pods[-1].stop()
            pods[-1].start()
            pods[-1].wait_for("readinessProbe")
            equal(
                "the record",
                pods[-1].execute(*here, "consume", "greetings", "--from-beginning", "--max-messages", "1"),
                "hello\n",
            )
        finally:
            for pod in pods:
                if pod.process:
                    pod.process.kill()
                    pod.process.wait()


CHECKS = [schemas, references, update_strategy, pods_run]
for passed, check in enumerate(CHECKS):
    try:
        check()
    except (AssertionError, kubernetes_validate.ValidationError) as error:
        path = ".".join(map(str, getattr(error, "path", [])))
        sys.exit(f"{check.__name__}: {path} {getattr(error, 'message', error)}\n{passed} passed, 1 failed")
print(f"{len(CHECKS)} passed, 0 failed")
