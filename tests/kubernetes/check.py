"""Checks the manifests of deploy/kubernetes/: against the schemas, each other and the image, and by running their pods.

A pod is a process with its arguments and config file. Only addresses and mounted folders are replaced, by local ones.
"""

import copy
import json
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tempfile
import time
import tomllib
import urllib.error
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
SECURITY_LABEL = "vltava-security"

DOCUMENTS = list(yaml.safe_load_all((ROOT / "deploy/kubernetes/vltava.yaml").read_text()))
INSECURE = list(yaml.safe_load_all((ROOT / "deploy/kubernetes/insecure/vltava.yaml").read_text()))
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
        for document in DOCUMENTS + INSECURE:
            kubernetes_validate.validate(document, version, strict=True)


def references() -> None:
    """What no schema sees."""
    labels = TEMPLATE["metadata"]["labels"]
    equal("the StatefulSet's selector", SET["spec"]["selector"]["matchLabels"], labels)
    # These also select the pods of an open cluster, to which they are applied although the StatefulSet is refused.
    common = {name: value for name, value in labels.items() if name != SECURITY_LABEL}
    equal("the Service's selector", SERVICE["spec"]["selector"], common)
    equal("the budget's selector", OBJECTS["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"], common)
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


def create_secret(folder: Path) -> Path:
    """Runs the manual's commands, with a `kubectl` that copies the Secret's files into the returned directory."""
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/operating/kubernetes.md").read_text(), re.S)
    [commands] = [block for block in blocks if "kubectl create secret" in block]
    stand_ins = """
        vltava() { "$VLTAVA_BIN" "$@"; }
        kubectl() {
            for word; do [[ $word != --from-file=* ]] || install -D -t "secrets/$4" "${word#*=}"; done
        }
    """
    subprocess.run(["bash", "-ec", stand_ins + commands], cwd=folder, stdout=subprocess.DEVNULL, check=True)
    [secret] = [volume["secret"] for volume in TEMPLATE["spec"]["volumes"] if "secret" in volume]
    return folder / "secrets" / secret["secretName"]


def variants() -> None:
    """The default has the settings of `security init`. The other differs only in those and in its selector."""
    with tempfile.TemporaryDirectory() as folder:
        create_secret(Path(folder))
        generated = tomllib.loads(Path(folder, "vltava-security/node-vltava-1.vltava.toml").read_text())
    expected = copy.deepcopy(OBJECTS)
    spec = expected["StatefulSet"]["spec"]
    pod = spec["template"]["spec"]
    [container] = pod["containers"]
    for name, value in flatten(generated).items():
        path = f"/etc/vltava-security/{value.replace('vltava-1', '$(POD)')}"
        flag = f"--override={name}={path if name.endswith('.location') else value}"
        equal(f"the arguments have {flag}", flag in container["args"], True)
        container["args"].remove(flag)
    for labels in [spec["selector"]["matchLabels"], spec["template"]["metadata"]["labels"]]:
        equal("the label that keeps the variants apart", labels.pop(SECURITY_LABEL, None), "required")
    for probe in ["readinessProbe", "livenessProbe"]:
        equal(f"the scheme of the {probe}", container[probe]["httpGet"].pop("scheme", None), "HTTPS")
    for items in [container["env"], container["volumeMounts"], pod["volumes"]]:
        items[:] = [it for it in items if it["name"] not in ["VLTAVA_COMMAND_CONFIG", "security"]]
    equal("the insecure variant", INSECURE, list(expected.values()))


def flatten(table: dict[str, Any], prefix: str = "") -> dict[str, str]:
    properties = {}
    for name, value in table.items():
        if isinstance(value, dict):
            properties |= flatten(value, f"{prefix}{name}.")
        else:
            properties[prefix + name] = ",".join(value) if isinstance(value, list) else value
    return properties


class Pod:
    def __init__(self, index: int, folder: Path, pods: list[Pod], template: Any, secret: Path) -> None:
        self.volumes, [self.container] = template["spec"]["volumes"], template["spec"]["containers"]
        self.secret = secret
        self.variables: dict[str, str] = {}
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
        mounts = {mount["mountPath"]: str(self.folder / mount["name"]) for mount in self.container["volumeMounts"]}
        return re.sub("|".join(sorted(mounts, reverse=True)), lambda found: mounts[found[0]], text)

    def start(self) -> None:
        for claim in SET["spec"]["volumeClaimTemplates"]:
            (self.folder / claim["metadata"]["name"] / "lost+found").mkdir(parents=True, exist_ok=True)
        for volume in self.volumes:
            if "secret" in volume:
                shutil.copytree(self.secret, self.folder / volume["name"], dirs_exist_ok=True)
            if "configMap" not in volume:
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
        self.variables = variables = {
            it["name"]: self.local(it["value"]) if "value" in it else fields[it["valueFrom"]["fieldRef"]["fieldPath"]]
            for it in self.container["env"]
        }
        arguments = [
            self.local(re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], it)) for it in self.container["args"]
        ]
        with (self.folder / "log").open("ab") as log:
            self.process = subprocess.Popen([BINARY, *arguments], env=variables, stdout=log, stderr=log)

    def get(self, request: Any, keystore: Path | None = None) -> str:
        context = ssl.create_default_context(cafile=self.secret / "ca.pem")
        if keystore:
            context.load_cert_chain(keystore)
        url = f"{request.get('scheme', 'HTTP').lower()}://{self.address(PORTS[request['port']])}{request['path']}"
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        with urllib.request.build_opener(*handlers).open(url, timeout=PATIENCE) as response:
            return response.read().decode()

    def wait_for(self, probe: str) -> None:
        end = time.monotonic() + PATIENCE
        while True:
            try:
                self.get(self.container[probe]["httpGet"])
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
            env=self.variables,
            input=text,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE,
        )
        equal(f"the exit code of {arguments}, which says {done.stderr!r}", done.returncode, 0)
        return done.stdout

    def stop(self) -> None:
        assert self.process
        self.execute(*self.container["lifecycle"]["preStop"]["exec"]["command"][1:])
        self.process.terminate()
        equal(f"the exit code of {self.name}", self.process.wait(2 * PATIENCE), 0)


def check_access(pod: Pod, is_secured: bool) -> None:
    metrics = pod.container["livenessProbe"]["httpGet"] | {"path": "/metrics"}
    equal("the metrics are served", "vltava_" in pod.get(metrics, pod.secret / "admin.pem"), True)
    try:
        pod.get(metrics)
        status = 200
    except urllib.error.HTTPError as error:
        status = error.code
    equal("the status of /metrics without credentials", status, 401 if is_secured else 200)
    anonymous = pod.folder / "anonymous.properties"
    anonymous.write_text(f"security.protocol=SSL\nssl.truststore.location={pod.secret}/ca.pem" if is_secured else "")
    command = [BINARY, "--server", pod.address(7092), "--command-config", anonymous, "topics", "list"]
    refusal = subprocess.run(command, env={}, capture_output=True, text=True).stderr
    equal(f"a call without credentials is refused: {refusal!r}", "SASL_AUTHENTICATION_FAILED" in refusal, is_secured)


def secured_pods_run() -> None:
    pods_run(TEMPLATE, is_secured=True)


def insecure_pods_run() -> None:
    pods_run(INSECURE[-1]["spec"]["template"], is_secured=False)


def pods_run(template: Any, is_secured: bool) -> None:
    """They form a cluster, and one is replaced as in an update."""
    pods: list[Pod] = []
    with tempfile.TemporaryDirectory() as folder:
        first = SET["spec"]["ordinals"]["start"]
        secret = create_secret(Path(folder))
        indexes = range(first, first + SET["spec"]["replicas"])
        pods += [Pod(index, Path(folder), pods, template, secret) for index in indexes]
        try:
            for pod in pods:
                pod.start()
                pod.wait_for("livenessProbe")  # the first one has no quorum yet
            for pod in pods:
                pod.wait_for("readinessProbe")
            here = ["--server", "127.0.0.1:7092", "--timeout", f"{PATIENCE}s"]
            pods[0].execute(*here, "cluster", "health", "--wait")
            check_access(pods[0], is_secured)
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


CHECKS = [schemas, references, update_strategy, variants, secured_pods_run, insecure_pods_run]
for passed, check in enumerate(CHECKS):
    try:
        check()
    except (AssertionError, kubernetes_validate.ValidationError) as error:
        path = ".".join(map(str, getattr(error, "path", [])))
        sys.exit(f"{check.__name__}: {path} {getattr(error, 'message', error)}\n{passed} passed, 1 failed")
print(f"{len(CHECKS)} passed, 0 failed")
