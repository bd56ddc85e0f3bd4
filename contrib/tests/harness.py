"""Runs commands on the lab's machines, and checks that a client loses no write."""

import json
import os
import select
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

FOLDER = Path(__file__).resolve().parent
REPOSITORY = FOLDER.parents[1]
LAB = str(FOLDER / "lab")
LAB_DIR = Path(os.environ["LAB_DIR"])
TIMEOUT_SECONDS = 600
# Each scenario has a thread of its own.
NAMESPACES: dict[int, str] = {}

sys.path.append(str(REPOSITORY / "cli/tests/cli/docs"))

import page


def manual(name: str, heading: str) -> list[str]:
    """The commands of a section that are marked for this test."""
    sections = page.read_sections(REPOSITORY / "docs" / name, run_by=".ci/deploy")
    return [command.text for command in sections[heading]]


class Shell:
    """Each command gets a new bash, which first runs `setup`."""

    def __init__(self, name: str, machine: str, setup: str = "") -> None:
        self.name = name
        self.machine = machine
        self.setup = f"PATH=$PATH:/lab/checkout/target/dist\n{setup}"

    def log(self, text: str) -> None:
        print(f"{time.strftime('%T')} {self.name}: {text}\n", end="", flush=True)

    def execute(self, command: str) -> subprocess.CompletedProcess[str]:
        script = f"{self.setup}\n{command}"
        bash = ["timeout", str(TIMEOUT_SECONDS), "bash", "-eo", "pipefail", "-c"]
        return subprocess.run(
            [LAB, "on", self.machine, *bash, script],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )

    def run(self, *commands: str) -> str:
        """Returns the output of the last command."""
        for command in commands:
            result = self.execute(command)
            output = result.stdout + result.stderr
            assert result.returncode == 0, f"{command}\n{output[-3000:]}"
        return result.stdout

    def expect_failure(self, command: str, text: str) -> None:
        result = self.execute(command)
        output = result.stdout + result.stderr
        assert result.returncode != 0 and text in output, f"{command}\n{output}"

    def wait_until(self, command: str) -> None:
        self.run(f"until {command}; do sleep 1; done")

    def wait_for_log(self, command: str, text: str) -> None:
        self.wait_until(f"grep -qF '{text}' <<<\"$({command} 2>&1)\"")

    def wait_for_voters(self, zabkeeper: str, count: int) -> None:
        """`zabkeeper` runs the program beside a node."""
        condition = f'[.members[].role] == [range({count}) | "voter"]'
        self.wait_until(f"{zabkeeper} member list --output json | jq -e '{condition}'")


def new_namespace(name: str, standard: str = "restricted") -> Shell:
    """A shell on Kubernetes, with a directory and a namespace of its own."""
    namespace = f"{name}-{int(time.time())}"
    NAMESPACES[threading.get_ident()] = namespace
    home = f"/lab/{namespace}"
    Shell(name, "hub").run(
        f"""mkdir {home} && cp /lab/kubeconfig {home}
        ln -s /lab/checkout/{{contrib,target/dist/zabkeeper}} {home}
        export KUBECONFIG={home}/kubeconfig
        kubectl create namespace {namespace}
        kubectl label namespace {namespace} pod-security.kubernetes.io/enforce={standard}
        kubectl config set-context --current --namespace {namespace}"""
    )
    return Shell(name, "hub", f"cd {home}; KUBECONFIG={home}/kubeconfig NS={namespace}")


def delete_namespace() -> None:
    """Frees the CPU time of the calling scenario's pods, if it has any."""
    if namespace := NAMESPACES.pop(threading.get_ident(), None):
        Shell(namespace, "hub").run(
            f"kubectl delete namespace {namespace} --wait=false"
        )


class Writer:
    """A client on `machine`. Its arguments are expanded in `shell`."""

    def __init__(self, shell: Shell, machine: str, hosts: str, **options: object):
        self.shell = shell
        program = "python3 -u /lab/checkout/contrib/tests/writer.py"
        script = f"{shell.setup}\nexec {program} {hosts} '{json.dumps(options)}'"
        self.process = subprocess.Popen(
            [LAB, "on", machine, "bash", "-c", script],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.sessions = self.request_report()["sessions"]

    def request_report(self) -> dict[str, float]:
        assert self.process.stdin and self.process.stdout
        print(file=self.process.stdin, flush=True)
        readable, _, _ = select.select([self.process.stdout], [], [], TIMEOUT_SECONDS)
        assert readable, "the client cannot write"
        report: dict[str, float] = json.loads(self.process.stdout.readline())
        assert report["lost"] == 0, f"acknowledged writes are lost: {report}"
        return report

    @contextmanager
    def step(self, name: str, keeps_session: bool = True) -> Iterator[None]:
        started_at = time.monotonic()
        yield
        seconds = time.monotonic() - started_at
        report = self.request_report()
        has_kept_session = report["sessions"] == self.sessions
        self.sessions = report["sessions"]
        self.shell.log(
            f"{name}: took {seconds:.0f} s, longest pause {report['pause']:.1f} s, "
            f"session {'kept' if has_kept_session else 'lost'}, "
            f"all {report['writes']} writes present"
        )
        assert has_kept_session or not keeps_session, "the session has expired"

    def stop(self) -> None:
        self.process.communicate()


def through_service(shell: Shell, address: str, **options: object) -> Writer:
    """The control plane's machine has no kube-proxy, so it reaches no cluster IP."""
    host, port = address.split(":")
    return Writer(shell, "node1", f"{host}.$NS.svc.cluster.local:{port}", **options)
