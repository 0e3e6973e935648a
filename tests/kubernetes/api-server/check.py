"""Deploys both variants of deploy/kubernetes/ as the manual says, uses them, and replaces their pods."""

import json
import os
import socket
import ssl
import struct
import subprocess
import sys
from functools import partial
from pathlib import Path

from kubelet import WORK, Kubelet, api, http_status

sys.path.append(str(Path(__file__).resolve().parents[2] / "clients"))
from programs import ROOT, equal, shown, soon

PODS = ["vltava-1", "vltava-2", "vltava-3"]
MANUAL = "operating/kubernetes.md"
SECURED = "deploy/kubernetes/vltava.yaml"
INSECURE = "deploy/kubernetes/insecure/vltava.yaml"
# Its length, API key 3, version 0, a correlation id, no client id, and all topics.
METADATA_REQUEST = struct.pack(">ihhihi", 14, 3, 0, 1, -1, 0)
HTTP2_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"


def shell(script: str) -> str:
    environment = os.environ | {"TIMEOUT": "5m"}
    command = ["bash", "-euo", "pipefail", "-c", script]
    return subprocess.run(command, env=environment, stdout=subprocess.PIPE, text=True, check=True).stdout


def create_machines() -> None:
    for number in range(1, 4):
        name = f"machine-{number}"
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": f"zone-{number}"}
        resources = {"cpu": "8", "memory": "32Gi", "pods": "10"}
        status = {"capacity": resources, "allocatable": resources}
        api("POST", "/api/v1/nodes", {"metadata": {"name": name, "labels": labels}, "status": status})


def create_namespace(name: str) -> None:
    """It admits only pods that meet the strictest security standard, and becomes kubectl's default."""
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    api("POST", "/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})
    shell(f"kubectl config set-context --current --namespace {name}")
    for pod in PODS:
        spec = {"capacity": {"storage": "100Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/unused"}}
        api("POST", "/api/v1/persistentvolumes", {"metadata": {"name": f"{name}-{pod}"}, "spec": spec})


def check_placement(namespace: str) -> None:
    pods = api("GET", f"/api/v1/namespaces/{namespace}/pods")["items"]
    zones = [pod["spec"]["nodeName"].replace("machine", "zone") for pod in pods]
    equal("the number of machines", len(set(zones)), len(PODS))
    brokers = json.loads(shell("kubectl exec vltava-1 -- vltava brokers list --output json"))["brokers"]
    equal("the racks", [broker["rack"] for broker in brokers], zones)
    budget = f"/apis/policy/v1/namespaces/{namespace}/poddisruptionbudgets/vltava"
    soon("the allowed disruptions", lambda: api("GET", budget)["status"]["disruptionsAllowed"], 1)


def check_other_variant(namespace: str, other: str) -> None:
    """Applying it changes nothing that a restarted pod would get."""
    objects = "kubectl get statefulset,configmap,service,pdb --output jsonpath='{.items[*].spec}{.items[*].data}'"
    before = shell(objects)
    equal("the other variant is refused", "Forbidden" in shell(f"! kubectl apply -f {other} 2>&1"), True)
    equal(f"the objects in {namespace}", shell(objects), before)


def check_refused_config(namespace: str, manifest: str, kubelet: Kubelet) -> None:
    shell(f"sed 's/console.enable/removed.property/' {manifest} | kubectl apply -f -")
    refusal = shell(f"! deploy/kubernetes/rollout --namespace {namespace} 2>&1")
    equal(f"the node's refusal is in {refusal!r}", "removed.property" in refusal, True)
    equal("the pods that were replaced with a refused config", kubelet.terminations, [])
    expected = [f"pod/{pod}" for pod in PODS]
    soon("the pods after a check", lambda: shell("kubectl get pods --output name").split(), expected)
    shell(f"kubectl apply -f {manifest}")


def check_rollout(namespace: str, kubelet: Kubelet) -> None:
    shell("kubectl exec vltava-1 -- vltava topics create greetings")
    shell("echo hello | kubectl exec -i vltava-1 -- vltava produce greetings")
    shell("kubectl exec vltava-1 -- vltava topics create single --replica-assignment 3 --config min.insync.replicas=1")
    rollout = f"deploy/kubernetes/rollout --namespace {namespace}"
    equal("the refusal names its remedy", "--accept-pauses" in shell(f"! {rollout} 2>&1"), True)
    equal("the pods that a refused rollout replaced", kubelet.terminations, [])
    with subprocess.Popen([*rollout.split(), "--accept-pauses"], stdout=subprocess.PIPE, text=True) as interrupted:
        first_line = interrupted.stdout.readline()
        interrupted.kill()
    equal("the first step", first_line, "pod/vltava-1 is restarted\n")
    shell(f"{rollout} --accept-pauses --skip-check")
    equal("the exit codes of the hooks and the nodes", kubelet.terminations, [(pod, 0, 0) for pod in PODS])
    record = shell("kubectl exec vltava-3 -- vltava consume greetings --from-beginning --max-messages 1")
    equal("the record", record, "hello\n")


def respond(context: ssl.SSLContext, address: str, port: int, request: bytes) -> bytes:
    """The first bytes of the response over TLS; none if the node closes the connection."""
    with socket.create_connection((address, port), 30) as plain:
        try:
            with context.wrap_socket(plain, server_hostname="localhost") as connection:
                connection.sendall(request)
                return connection.recv(100)
        except (ssl.SSLError, ConnectionError):
            return b""


def check_security(namespace: str, kubelet: Kubelet) -> None:
    secret = api("GET", f"/api/v1/namespaces/{namespace}/secrets/vltava-security")
    equal("the Secret has the CA's key", "ca-key.pem" in secret["data"], False)
    context = ssl.create_default_context(cafile=WORK / "vltava-security/ca.pem")
    service = f"vltava.{namespace}.svc"
    for pod in PODS:
        address = kubelet.sandboxes[pod].address
        # Clients bootstrap from the Service, and then use the advertised name.
        for name in [service, f"{pod}.{service}"]:
            context.wrap_socket(socket.create_connection((address, 9092), 30), server_hostname=name).close()
        for port, request in [(9092, METADATA_REQUEST), (7093, HTTP2_PREFACE)]:
            equal(f"the response on port {port} without credentials", respond(context, address, port, request), b"")
        for path in ["metrics", "api/topics"]:
            equal(f"/{path} without credentials", http_status(f"https://{address}:8092/{path}"), 401)

    inside = kubelet.sandboxes["vltava-1"].root / "tmp/client.properties"
    template = (WORK / "vltava-security/client.properties").read_text()
    template = template.replace(str(WORK / "vltava-security"), "/etc/vltava-security").replace("USER", "alice")
    admin = "kubectl exec -i vltava-1 -- vltava"
    client = f"{admin} --server {service}:7092 --command-config /tmp/client.properties"
    inside.with_name("password").write_text("Moldau-430")
    shell(f"{admin} users create alice --password-file /tmp/password")
    shell(f"{admin} acls add --allow alice --producer --topic greetings")
    for properties, arguments, expected in [
        (template.replace("PASSWORD", "Moldau-430"), "produce greetings", "1 record acknowledged"),
        (template.replace("PASSWORD", "Moldau-430"), "topics create other", "TOPIC_AUTHORIZATION_FAILED"),
        (template.replace("PASSWORD", "wrong"), "topics list", "SASL_AUTHENTICATION_FAILED"),
        (template.partition("sasl.")[0].replace("SASL_SSL", "SSL"), "topics list", "SASL_AUTHENTICATION_FAILED"),
    ]:
        inside.write_text(properties)
        # A broker learns of the user and the ACL shortly after the commands return.
        script = f"echo hi | {client} {arguments} 2>&1 || true"
        soon(arguments, partial(shell, script), lambda output, expected=expected: expected in output)


def main() -> None:
    os.chdir(WORK)
    (WORK / "deploy").symlink_to(ROOT / "deploy")
    create_machines()
    for namespace, manifest, other in [("plain", INSECURE, SECURED), ("streams", SECURED, INSECURE)]:
        is_secured = manifest == SECURED
        create_namespace(namespace)
        kubelet = Kubelet(namespace)
        with kubelet.running():
            if is_secured:
                shell(shown(MANUAL, "kubectl create secret"))
            shell(shown(MANUAL, f"kubectl apply -f {manifest}"))
            check_placement(namespace)
            check_other_variant(namespace, other)
            check_refused_config(namespace, manifest, kubelet)
            check_rollout(namespace, kubelet)
            if is_secured:
                check_security(namespace, kubelet)
        print(f"the {'secured' if is_secured else 'unsecured'} example passed", flush=True)


main()
