"""Does with contrib/compose.yaml what Compose would do, for the commands in the manual."""

import os
import shutil
import tempfile
from pathlib import Path

import yaml  # type: ignore[import-untyped, unused-ignore]

from sandbox import IMAGE_USER, REPOSITORY, Container, Machine, wait_until


class Project:
    def __init__(self, machine: Machine) -> None:
        file = yaml.safe_load((REPOSITORY / "contrib/compose.yaml").read_text())
        self.machine = machine
        self.name = file["name"]
        self.services = file["services"]
        self.containers: dict[str, Container] = {}
        for service in self.services.values():
            assert all(port.startswith("127.0.0.1:") for port in service["ports"])
            build = service["build"]
            assert Path(
                REPOSITORY, "contrib", build["context"], build["dockerfile"]
            ).is_file()

    def docker(self, arguments: list[str], stdin: bytes) -> bytes:
        match arguments:
            case ["compose", "up", "--detach", "--build", "--wait"]:
                self._up(*self.services)
                self.wait_until_healthy()
            case ["compose", "up", "--detach", name]:
                self._up(name)
            case ["compose", "exec", name, *command]:
                return self.containers[name].check_output(command, stdin)
            case ["compose", "run", "--rm", "--entrypoint", program, name, *rest]:
                self._create(name).check_output([program, *rest])
            case ["compose", "rm", "--stop", "--force", name]:
                self._remove(name)
            case ["compose", "down"]:
                for name in list(self.containers):
                    self._remove(name)
            case ["volume", "rm", volume]:
                shutil.rmtree(self.machine.directory / "volumes" / volume)
            case _:
                raise AssertionError(f"unknown command: docker {arguments}")
        return b""

    def _create(self, name: str) -> Container:
        service = self.services[name]
        mounts = {"/tmp": Path(tempfile.mkdtemp(dir=self.machine.directory))}
        for mount in service["volumes"]:
            volume, path = mount.split(":")
            mounts[path] = self.machine.volume(f"{self.name}_{volume}")
        for directory in mounts.values():
            os.chown(directory, IMAGE_USER, IMAGE_USER)
        return Container(self.machine, name, service["environment"], mounts)

    def _up(self, *names: str) -> None:
        for name in names:
            if name not in self.containers:
                container = self._create(name)
                container.start(self.services[name]["entrypoint"])
                self.machine.publish([name], [container.ip])
                self.containers[name] = container

    def _remove(self, name: str) -> None:
        self.containers.pop(name).remove()
        self.machine.publish([name], [])

    def is_healthy(self, name: str) -> bool:
        kind, *command = self.services[name]["healthcheck"]["test"]
        assert kind == "CMD"
        return self.containers[name].execute(command).returncode == 0

    def wait_until_healthy(self) -> None:
        wait_until("all are healthy", lambda: all(map(self.is_healthy, self.services)))
