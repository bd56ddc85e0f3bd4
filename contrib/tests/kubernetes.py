"""Does with contrib/kubernetes/ what Kubernetes would do, for the commands in the manual.

Probes and restarts do not wait for their delays and periods.
"""

import http.client
import os
import re
import shutil
import tempfile
import threading
import time
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped, unused-ignore]

from sandbox import POLL_SECONDS, REPOSITORY, Container, Machine, wait_until

NAMESPACE = "test"
Manifest = dict[str, Any]


class Cluster:
    def __init__(self, machine: Machine) -> None:
        files = sorted((REPOSITORY / "contrib/kubernetes").glob("*.yaml"))
        manifests = [m for file in files for m in yaml.safe_load_all(file.read_text())]
        [stateful_set] = [m for m in manifests if m["kind"] == "StatefulSet"]
        self.machine = machine
        self.name: str = stateful_set["metadata"]["name"]
        self.spec: Manifest = stateful_set["spec"]
        self.pod_spec: Manifest = self.spec["template"]["spec"]
        [self.container_spec] = self.pod_spec["containers"]
        self.services = {
            m["metadata"]["name"]: m["spec"]
            for m in manifests
            if m["kind"] == "Service"
        }
        self.pods: dict[str, Container] = {}
        self.deleted_claims: set[str] = set()
        self._check_references(manifests)
        threading.Thread(target=self._publish_endpoints).start()

    def _check_references(self, manifests: list[Manifest]) -> None:
        """Checks the links between the objects, which a schema cannot see."""
        labels = self.spec["template"]["metadata"]["labels"]
        for manifest in manifests:
            selector = (
                manifest["spec"].get("selector") or manifest["spec"]["podSelector"]
            )
            assert selector.get("matchLabels", selector) == labels, manifest["kind"]
        for service in self.services.values():
            for port in service["ports"]:
                assert self._port(port["targetPort"]) == port["port"], port
        assert self.services[self.spec["serviceName"]]["clusterIP"] == "None"
        [policy] = [m["spec"] for m in manifests if m["kind"] == "NetworkPolicy"]
        for rule in policy["ingress"]:
            if rule["from"] != [{"podSelector": {"matchLabels": labels}}]:
                assert len(rule["ports"]) == 1, f"more than one port: {rule}"

    def check_session_addresses(self, page: str) -> None:
        """Clients must reach a restarted node while their sessions still exist."""
        addresses = re.findall(r"([\w.-]+):(2181|5003)[,`]", page)
        assert addresses
        for host, port in addresses:
            service = self.services[host.rpartition(".")[2]]
            assert service.get("publishNotReadyAddresses"), host
            assert int(port) in [entry["port"] for entry in service["ports"]], host

    def _port(self, name: str) -> int:
        ports = self.container_spec["ports"]
        return next(port["containerPort"] for port in ports if port["name"] == name)

    def kubectl(self, arguments: list[str], stdin: bytes) -> bytes:
        own = f"statefulset/{self.name}"
        match arguments:
            case ["apply", "-f", "contrib/kubernetes/"]:
                self.scale(self.spec["replicas"])
            case ["scale", target, "--replicas", count] if target == own:
                self.scale(int(count))
            case ["exec", pod, "--", *command]:
                return self.pods[pod].check_output(command)
            case ["exec", "-i", pod, "--", *command]:
                return self.pods[pod].check_output(command, stdin)
            case ["delete", "pod", *pods]:
                self.delete_pods(*pods)
            case ["delete", "pvc", "--wait=false", *claims]:
                self.deleted_claims.update(claims)
                self._release_claims()
            case ["rollout", "restart", target] if target == own:
                for pod in reversed(list(self.pods)):
                    self.delete_pods(pod)
                    self.wait_until_ready(pod)
            case ["rollout", "status", target] if target == own:
                self.wait_until_ready(*self.pods)
            case _:
                raise AssertionError(f"unknown command: kubectl {arguments}")
        return b""

    def scale(self, replicas: int) -> None:
        names = [f"{self.name}-{ordinal}" for ordinal in range(replicas)]
        for name in sorted(self.pods.keys() - names):
            self.pods.pop(name).remove()
        for name in names:
            if name not in self.pods:
                if self.spec.get("podManagementPolicy") != "Parallel":
                    self.wait_until_ready(*self.pods)
                self._create_pod(name)

    def delete_pods(self, *names: str) -> None:
        replicas = len(self.pods)
        for name in names:
            self.pods.pop(name).remove()
        self._release_claims()
        self.scale(replicas)
        self.pods = dict(sorted(self.pods.items()))

    def _release_claims(self) -> None:
        """A claim is deleted only when no pod uses it."""
        for claim in sorted(self.deleted_claims):
            if not any(claim.endswith(f"-{pod}") for pod in self.pods):
                shutil.rmtree(self.machine.directory / "volumes" / claim)
                self.deleted_claims.remove(claim)

    def _create_pod(self, name: str) -> None:
        security = self.pod_spec["securityContext"]
        volumes = {}
        for template in self.spec["volumeClaimTemplates"]:
            claim = template["metadata"]["name"]
            volumes[claim] = self.machine.volume(f"{claim}-{name}")
        for volume in self.pod_spec["volumes"]:
            assert "emptyDir" in volume, volume
            volumes[volume["name"]] = Path(tempfile.mkdtemp(dir=self.machine.directory))
        for path in volumes.values():
            os.chown(path, 0, security["fsGroup"])
            path.chmod(0o2775)
        mounts = {
            mount["mountPath"]: volumes[mount["name"]]
            for mount in self.container_spec["volumeMounts"]
        }
        user = security["runAsUser"], security["runAsGroup"]
        pod = Container(self.machine, name, self._environment(name), mounts, user)
        pod.start(self.container_spec["command"])
        self.pods[name] = pod

    def _environment(self, pod: str) -> dict[str, str]:
        fields = {"metadata.name": pod, "metadata.namespace": NAMESPACE}
        environment: dict[str, str] = {}
        for variable in self.container_spec["env"]:
            if "valueFrom" in variable:
                value = fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]
            else:
                value = re.sub(
                    r"\$\((\w+)\)", lambda name: environment[name[1]], variable["value"]
                )
            environment[variable["name"]] = value
        return environment

    def passes(self, probe: str, pod: Container) -> bool:
        request = self.container_spec[probe]["httpGet"]
        timeout = self.container_spec[probe]["timeoutSeconds"]
        port = self._port(request["port"])
        connection = http.client.HTTPConnection(pod.ip, port, timeout=timeout)
        try:
            connection.request("GET", request["path"])
            return 200 <= connection.getresponse().status < 400
        except (OSError, http.client.HTTPException):
            return False
        finally:
            connection.close()

    def is_ready(self, pod: Container) -> bool:
        return self.passes("readinessProbe", pod)

    def wait_until_ready(self, *names: str) -> None:
        pods = [self.pods[name] for name in names]
        wait_until(f"{names} are ready", lambda: all(map(self.is_ready, pods)))

    def _publish_endpoints(self) -> None:
        """Keeps DNS up to date. The name of a Service stands for its pods' addresses."""
        published: dict[str, list[str]] = {}
        while True:
            pods = list(self.pods.values())
            ready = [pod for pod in pods if self.is_ready(pod)]
            records = {key: list[str]() for key in published}
            for name, service in self.services.items():
                selected = pods if service.get("publishNotReadyAddresses") else ready
                records[name] = [pod.ip for pod in selected]
                if name == self.spec["serviceName"]:
                    records |= {f"{pod.name}.{name}": [pod.ip] for pod in selected}
            for name, addresses in records.items():
                if addresses != published.get(name):
                    self.machine.publish([name, f"{name}.{NAMESPACE}.svc"], addresses)
            published = records
            time.sleep(2 * POLL_SECONDS)
