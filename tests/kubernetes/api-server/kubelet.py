"""Stands in for the kubelets, the container runtime and the cluster's DNS.

It runs what the API server's Pod objects say: in the image's files, read-only, as the pod's user, with its volumes,
and in a network namespace of its own. It runs the probes and the preStop hook, and reports readiness.
"""

import base64
import itertools
import json
import os
import re
import shlex
import shutil
import ssl
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any

WORK = Path(os.environ["WORK"])
IMAGE = WORK / "image"
ENTRYPOINT = "/usr/bin/vltava"
POLL = 0.5  # seconds
HOST_NUMBERS = itertools.count(2)
# Like a kubelet's probes, it neither verifies a certificate nor presents one.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def api(method: str, path: str, body: Any = None) -> Any:
    content = "application/merge-patch+json" if method == "PATCH" else "application/json"
    headers = {"Authorization": f"Bearer {os.environ['API_TOKEN']}", "Content-Type": content}
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"https://127.0.0.1:6443{path}", data, headers, method=method)
    with urllib.request.urlopen(request, context=UNVERIFIED, timeout=60) as response:
        return json.load(response)


def http_status(url: str) -> int | None:
    try:
        with urllib.request.urlopen(url, context=UNVERIFIED, timeout=10) as response:
            return response.status
    except urllib.error.HTTPError as error:
        return error.code
    except OSError:
        return None


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True)


class Sandbox:
    """The network and the root directory of the pods that have one name."""

    def __init__(self, pod: Any) -> None:
        namespace, spec = pod["metadata"]["namespace"], pod["spec"]
        number = next(HOST_NUMBERS)
        self.address = f"10.73.0.{number}"
        self.network = f"pod{number}"
        self.folder = WORK / "sandboxes" / self.network
        self.root = self.folder / "root"
        self.root.mkdir(parents=True)
        run("ip", "netns", "add", self.network)
        run("ip", "link", "add", self.network, "type", "veth", "peer", "name", "eth0", "netns", self.network)
        run("ip", "link", "set", self.network, "master", "pods", "up")
        run("ip", "-n", self.network, "address", "add", f"{self.address}/24", "dev", "eth0")
        for link in ["lo", "eth0"]:
            run("ip", "-n", self.network, "link", "set", link, "up")
        # The records of a headless Service, and the short name that the DNS search path completes.
        if service := spec.get("subdomain"):
            host = spec["hostname"]
            names = [f"{host}.{service}.{namespace}.svc", f"{host}.{service}", f"{service}.{namespace}.svc"]
            with (IMAGE / "etc/hosts").open("a") as hosts:
                print(self.address, *names, file=hosts)

        mounts = spec["containers"][0]["volumeMounts"]
        for path in ["/proc", "/dev", *(mount["mountPath"] for mount in mounts)]:
            Path(f"{IMAGE}{path}").mkdir(parents=True, exist_ok=True)
        run("mount", "--bind", "-o", "ro", IMAGE, self.root)
        run("mount", "-t", "proc", "proc", self.root / "proc")
        run("mount", "--bind", "/dev", self.root / "dev")
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in mounts:
            source = self.create_volume(namespace, volumes[mount["name"]], spec["securityContext"]["fsGroup"])
            options = "ro" if mount.get("readOnly") else "rw"
            run("mount", "--bind", "-o", options, source, f"{self.root}{mount['mountPath']}")

    def create_volume(self, namespace: str, volume: Any, group: int) -> Path:
        folder = self.folder / volume["name"]
        folder.mkdir()
        os.chown(folder, 0, group)
        folder.chmod(0o2770)
        objects = f"/api/v1/namespaces/{namespace}"
        if source := volume.get("configMap"):
            data = api("GET", f"{objects}/configmaps/{source['name']}")["data"]
            files = {name: text.encode() for name, text in data.items()}
        elif source := volume.get("secret"):
            data = api("GET", f"{objects}/secrets/{source['secretName']}")["data"]
            files = {name: base64.b64decode(text) for name, text in data.items()}
        else:
            return folder
        # A kubelet makes each file a link into a directory that it can replace atomically.
        (folder / "..data").mkdir()
        for name, content in files.items():
            (folder / "..data" / name).write_bytes(content)
            (folder / "..data" / name).chmod(source["defaultMode"])
            (folder / name).symlink_to(f"..data/{name}")
        return folder


def environment(pod: Any) -> dict[str, str]:
    metadata = pod["metadata"]
    fields = {f"metadata.labels['{name}']": value for name, value in metadata["labels"].items()}
    fields |= {"metadata.name": metadata["name"], "metadata.namespace": metadata["namespace"]}
    return {
        it["name"]: it["value"] if "value" in it else fields.get(it["valueFrom"]["fieldRef"]["fieldPath"], "")
        for it in pod["spec"]["containers"][0]["env"]
    }


class Kubelet:
    """Runs the pods of one namespace."""

    def __init__(self, namespace: str) -> None:
        self.pods_path = f"/api/v1/namespaces/{namespace}/pods"
        self.sandboxes: dict[str, Sandbox] = {}
        self.tasks: dict[str, Future[None]] = {}
        # For each deleted pod: its name, and the exit codes of its preStop hook and of its node.
        self.terminations: list[tuple[str, int, int]] = []
        self.stopped = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        (IMAGE / "etc/hosts").write_text("127.0.0.1 localhost\n")
        with ThreadPoolExecutor(8) as pool:
            self.tasks["watch"] = pool.submit(self.watch, pool)
            try:
                yield
            finally:
                self.stopped.set()
                # A task's error explains whatever else has failed.
                for task in list(self.tasks.values()):
                    task.result()

    def watch(self, pool: ThreadPoolExecutor) -> None:
        while not self.stopped.wait(POLL):
            for pod in api("GET", self.pods_path)["items"]:
                name, uid = pod["metadata"]["name"], pod["metadata"]["uid"]
                if "nodeName" in pod["spec"] and uid not in self.tasks:
                    if name not in self.sandboxes:
                        self.sandboxes[name] = Sandbox(pod)
                    self.tasks[uid] = pool.submit(self.run_pod, pod, self.sandboxes[name])

    def report_exit(self, path: str, container: Any, code: int) -> None:
        state = {"name": container["name"], "state": {"terminated": {"exitCode": code}}}
        status = {"phase": "Failed" if code else "Succeeded", "containerStatuses": [state]}
        api("PATCH", f"{path}/status", {"status": status})

    def run_pod(self, pod: Any, sandbox: Sandbox) -> None:
        name, spec = pod["metadata"]["name"], pod["spec"]
        [container] = spec["containers"]
        path = f"{self.pods_path}/{name}"
        variables = environment(pod)
        user = "{runAsUser}:{runAsGroup}".format(**spec["securityContext"])
        command = ["nsenter", f"--net=/run/netns/{sandbox.network}", "env", "-i", "PATH=/usr/bin"]
        command += [f"{variable}={value}" for variable, value in variables.items()]
        command += [str(shutil.which("chroot")), f"--userspec={user}", "--groups=", str(sandbox.root)]
        enter = WORK / "pods" / name / "exec"
        enter.parent.mkdir(parents=True, exist_ok=True)
        enter.write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
        enter.chmod(0o755)

        def passes(probe: str) -> bool:
            request = container[probe]["httpGet"]
            [port] = [it["containerPort"] for it in container["ports"] if it["name"] == request["port"]]
            return http_status(f"{request['scheme'].lower()}://{sandbox.address}:{port}{request['path']}") == 200

        arguments = [re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], it) for it in container["args"]]
        with (WORK / f"{name}.log").open("ab") as log:
            node = subprocess.Popen([*command, ENTRYPOINT, *arguments], stdout=log, stderr=log)
        try:
            if spec["restartPolicy"] == "Never":
                self.report_exit(path, container, node.wait(60))
                return
            was_ready = None
            while "deletionTimestamp" not in api("GET", path)["metadata"]:
                assert node.poll() is None, f"{name} exited with {node.returncode}"
                is_ready = passes("livenessProbe") and passes("readinessProbe")
                if is_ready != was_ready:
                    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
                    api("PATCH", f"{path}/status", {"status": status})
                was_ready = is_ready
                if self.stopped.wait(POLL):
                    return
            hook = subprocess.run([*command, *container["lifecycle"]["preStop"]["exec"]["command"]], check=False)
            node.terminate()
            self.terminations.append((name, hook.returncode, node.wait(spec["terminationGracePeriodSeconds"])))
            api("DELETE", path, {"gracePeriodSeconds": 0})
        finally:
            node.kill()
            node.wait()
