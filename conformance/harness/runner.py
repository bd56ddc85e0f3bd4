"""Runs one suite on a new ensemble."""

import os
import shutil
import signal
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from enum import Enum
from pathlib import Path

from harness import packages
from harness.control_server import serve_control, serve_move
from harness.credentials import NodeSecurity
from harness.ensemble import Ensemble, Zabkeeper, ZooKeeper
from harness.errors import SetupError
from harness.ports import reserve_ports
from harness.successor import Successor
from harness.suites import ENSEMBLE_SIZE, FOLDER, Suite

CLEANUP_TIMEOUT_SECONDS = 30
SERVER_LOG_LINES = 15


class Outcome(Enum):
    """The values are exit codes."""

    PASSED = 0
    FAILED = 1
    ERROR = 2


@dataclass(frozen=True)
class Result:
    suite: Suite
    outcome: Outcome
    seconds: float
    summary: str
    output: str = ""


@dataclass
class Servers:
    """The ensembles under test, and how the suite learns of them."""

    subjects: list[Ensemble] = field(default_factory=list)
    # The values of placeholders such as {endpoints}.
    arguments: dict[str, str] = field(default_factory=dict)
    variables: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Runner:
    # None selects ZooKeeper.
    zabkeeper: Path | None
    cache: Path
    keep_files: bool
    cancelled: threading.Event
    storage: str | None = None

    def install(self, suite: Suite) -> None:
        debian = suite.debian_packages
        if self.zabkeeper is None or "{reference}" in suite.command or suite.moves:
            debian += ZooKeeper.DEBIAN_PACKAGES
        if any(node.client_auth for node in suite.security):
            debian += ("openssl",)
        packages.install_debian(debian)
        for package in suite.cached_packages:
            packages.install(package, self.cache)
        if suite.build_command:
            packages.run_installer(suite.build_command)

    def run(self, suite: Suite) -> Result:
        started = time.monotonic()
        directory = Path(tempfile.mkdtemp(prefix="zabkeeper-conformance-"))
        # PostgreSQL runs as another user.
        directory.chmod(0o711)
        log = directory / "output.log"
        log.touch()
        try:
            outcome, summary = self.run_with_servers(suite, log)
        except (SetupError, OSError) as error:
            outcome, summary = Outcome.ERROR, str(error)
        output = log.read_text(errors="replace")
        summary = summary or output.strip().rpartition("\n")[2]
        if outcome is not Outcome.PASSED:
            output += server_log_tails(directory)
        if self.keep_files:
            output += f"kept {directory}\n"
        else:
            shutil.rmtree(directory)
        return Result(suite, outcome, time.monotonic() - started, summary, output)

    def run_with_servers(self, suite: Suite, log: Path) -> tuple[Outcome, str | None]:
        """Also returns the reason for the outcome, unless the suite has printed it."""
        directory = log.parent
        command = suite.command
        if self.zabkeeper is None:
            command += suite.reference_arguments
        with ExitStack() as stack:
            servers = self.start_servers(stack, suite, directory)
            environment = self.environment(suite) | servers.variables
            environment["FIRST_PORT"] = str(stack.enter_context(reserve_ports())[0])
            (directory / "work").mkdir()
            process = subprocess.Popen(
                [servers.arguments.get(argument, argument) for argument in command],
                cwd=directory / "work",
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=stack.enter_context(log.open("ab")),
                stderr=subprocess.STDOUT,
                start_new_session=True,
            )
            stack.callback(end_process_group, process)
            status = self.wait(process, suite.timeout_seconds)
        failures = [text for subject in servers.subjects for text in subject.failures]
        if failures:
            return Outcome.FAILED, "; ".join(failures)
        if status is None:
            return Outcome.FAILED, f"no result after {suite.timeout_seconds} s"
        return Outcome(status) if status in (0, 1) else Outcome.ERROR, None

    def start_servers(self, stack: ExitStack, suite: Suite, directory: Path) -> Servers:
        servers = Servers()
        if "{zabkeeper}" in suite.command:
            servers.arguments["{zabkeeper}"] = str(self.zabkeeper)
            return servers
        size = ENSEMBLE_SIZE if self.zabkeeper else suite.reference_size
        program = None if suite.moves else self.zabkeeper
        subject = start_ensemble(
            stack, directory / "subject", size, program, suite.security, self.storage
        )
        servers.subjects.append(subject)
        servers.arguments["{endpoints}"] = subject.endpoints()
        if "{reference}" in suite.command:
            reference = start_ensemble(stack, directory / "reference", 1, None)
            servers.arguments["{reference}"] = reference.endpoints()
        if subject.has_tls():
            servers.variables["TLS_ENDPOINTS"] = subject.endpoints("tls")
            servers.variables["AUTHORITY_DIR"] = str(subject.authority.directory)
        if suite.stops_nodes:
            control = serve_control(subject)
            servers.variables["SERVER_CTL"] = stack.enter_context(control)
        if suite.moves and self.zabkeeper:
            successor = Successor(directory / "successor", subject, self.zabkeeper)
            stack.callback(successor.kill_all)
            servers.subjects.append(successor)
            servers.variables["MOVE_CTL"] = stack.enter_context(serve_move(successor))
        return servers

    def environment(self, suite: Suite) -> dict[str, str]:
        environment = dict(
            os.environ, PYTHONDONTWRITEBYTECODE="1", PYTHONUNBUFFERED="1"
        )
        environment.pop("SERVER_CTL", None)
        environment.pop("MOVE_CTL", None)
        environment["PYTHONPATH"] = str(FOLDER)
        for package in suite.cached_packages:
            environment[package.variable] = str(package.directory(self.cache))
        return environment

    def wait(self, process: subprocess.Popen[bytes], seconds: int) -> int | None:
        deadline = time.monotonic() + seconds
        while process.poll() is None and time.monotonic() < deadline:
            if self.cancelled.wait(0.1):
                raise SetupError("interrupted")
        return process.poll()


def start_ensemble(
    stack: ExitStack,
    directory: Path,
    size: int,
    zabkeeper: Path | None,
    security: tuple[NodeSecurity, ...] = (),
    storage: str | None = None,
) -> Ensemble:
    ports = stack.enter_context(reserve_ports())
    ensemble: Ensemble
    if zabkeeper:
        ensemble = Zabkeeper(directory, ports, size, zabkeeper, storage)
    else:
        ensemble = ZooKeeper(directory, ports, size)
    ensemble.security.update(enumerate(security, 1))
    stack.callback(ensemble.kill_all)
    ensemble.start_all()
    return ensemble


def end_process_group(process: subprocess.Popen[bytes]) -> None:
    # SIGTERM comes first, so that a script can end the applications that it started.
    with suppress(ProcessLookupError, subprocess.TimeoutExpired):
        os.killpg(process.pid, signal.SIGTERM)
        process.wait(CLEANUP_TIMEOUT_SECONDS)
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()


def server_log_tails(directory: Path) -> str:
    lines = []
    for log in sorted(directory.glob("**/node-*/server.log")):
        lines.append(f"--- {log.relative_to(directory)}")
        lines += log.read_text(errors="replace").splitlines()[-SERVER_LOG_LINES:]
    return "".join(line[:240] + "\n" for line in lines)
