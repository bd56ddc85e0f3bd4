"""Runs the suite `conformance/run upstream`. See ../README.md."""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from harness import network
from harness.errors import SetupError
from harness.suites import FOLDER
from upstream.build import JAVA, class_path, compiled_classes
from upstream.verdict import ClassRun, JavaClass, listed_classes, rows, summary

RESULTS = FOLDER.parent / "target/upstream"
TEST_TIMEOUT_SECONDS = 120
CLASS_TIMEOUT_SECONDS = 1800
MAX_REPEATS = 3
# ZooKeeper's tests log in as super:test.
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
# The namespaces leave a class only loopback, and end its servers together with it.
ISOLATED = (
    *(*network.UNSHARE, "--pid", "--fork", "--mount-proc", "--kill-child"),
    *("sh", "-c", 'ip link set lo up && "$@"; exit', "sh"),
)
JVM = (
    *JAVA,
    "-Djdk.net.hosts.file=/etc/hosts",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
    "-Djavax.net.ssl.trustStore=NONE",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
)


@dataclass(frozen=True)
class Launcher:
    # None selects ZooKeeper.
    zabkeeper: str | None
    compiled: Path
    results: Path

    def server_script(self, project: str) -> str:
        """Starts a server from the zoo.cfg in $1."""
        if self.zabkeeper:
            return f'exec {shlex.quote(self.zabkeeper)} server --config "$1"'
        java = shlex.join([*JVM, "-cp", class_path(self.compiled / project)])
        main_class = "org.apache.zookeeper.server.quorum.QuorumPeerMain"
        return f'exec {java} $SERVER_JVMFLAGS {main_class} "$1"'

    def command(self, project: str, scratch: str) -> list[str]:
        flags = [f"-Djunit.jupiter.execution.timeout.default={TEST_TIMEOUT_SECONDS}s"]
        flags += ["-ea", f"-Djava.io.tmpdir={scratch}"]
        for package in ("lang", "util", "net"):
            flags.append(f"--add-opens=java.base/java.{package}=ALL-UNNAMED")
        if project == "zookeeper":
            flags += [
                f"-Dbuild.test.dir={scratch}",
                f"-Dtest.data.dir={self.compiled}/zookeeper/data",
                f"-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}",
            ]
        path = class_path(self.compiled / "common", self.compiled / project)
        return [*ISOLATED, *JVM, *flags, "-cp", path, "upstream.Launcher"]

    def launch(self, run: ClassRun, methods: str) -> None:
        """Runs these methods in a new JVM, and adds their outcomes to the run."""
        name, project = run.java_class.name, run.java_class.project
        logs = self.results / name / str(run.repeats)
        logs.mkdir(parents=True)
        outcomes = logs / "outcomes.tsv"
        outcomes.touch()
        scratch = tempfile.mkdtemp(dir=Path.cwd())
        selection = (f"org.apache.{name}", methods, run.java_class.left_out)
        with (logs / "test.log").open("wb") as log:
            try:
                subprocess.run(
                    [*self.command(project, scratch), outcomes, *selection],
                    cwd=scratch,
                    env={
                        "PATH": os.environ["PATH"],
                        "LANG": "C.UTF-8",
                        "UPSTREAM_SERVER": self.server_script(project),
                        "UPSTREAM_LOGS": str(logs),
                    },
                    stdout=log,
                    stderr=log,
                    timeout=CLASS_TIMEOUT_SECONDS,
                    check=True,
                )
            except subprocess.CalledProcessError as error:
                run.crashes.append(f"the JVM exited with {error.returncode}")
            except subprocess.TimeoutExpired:
                run.crashes.append(f"no result after {CLASS_TIMEOUT_SECONDS} s")
        # After a timeout, servers may still be writing. The harness removes the rest.
        shutil.rmtree(scratch, ignore_errors=True)
        # A test's last line counts, since its first one says "unfinished".
        for test, outcome, reason in rows(outcomes):
            run.outcomes[test], run.reasons[test] = outcome, reason
        for path in logs.glob("server-*.log"):
            if b"panicked at" in path.read_bytes():
                run.crashes.append(f"a node panicked; see {path}")

    def run(self, java_class: JavaClass) -> ClassRun:
        run, name = ClassRun(java_class), java_class.name
        started = time.monotonic()
        self.launch(run, ".*")
        self.report(f"{name}: {time.monotonic() - started:.0f} s")
        for _ in range(MAX_REPEATS):
            for test in run.racy_failures():
                self.report(f"{name}: repeating {test} after {run.reasons[test]}")
                run.repeats += 1
                self.launch(run, test.partition("#")[0])
        differences = run.differences(self.zabkeeper is None)
        for difference in differences:
            self.report(f"UNEXPECTED {name}: {difference}")
        if not differences and not run.repeats:
            shutil.rmtree(self.results / name)
        return run

    def report(self, line: str) -> None:
        """The file shows the progress, which the harness prints only at the end."""
        print(f"{line}\n", end="")
        with (self.results / "report.txt").open("a") as file:
            file.write(f"{line}\n")


def execute(arguments: argparse.Namespace) -> int:
    selected = [it for it in listed_classes() if re.search(arguments.classes, it.name)]
    if not selected:
        raise SetupError(f"no class in classes.tsv matches {arguments.classes}")
    selected.sort(key=lambda it: it.seconds, reverse=True)
    # Without namespaces, every class would seem to crash.
    network.configure(*ISOLATED, "true")
    compiled = compiled_classes()
    RESULTS.mkdir(parents=True, exist_ok=True)
    results = tempfile.mkdtemp(prefix=time.strftime("%Y%m%d-%H%M%S-"), dir=RESULTS)
    program = None if arguments.reference else arguments.zabkeeper
    launcher = Launcher(program, compiled, Path(results))
    with ThreadPoolExecutor(arguments.jobs) as pool:
        runs = list(pool.map(launcher.run, selected))
    unexpected = sum(len(run.differences(arguments.reference)) for run in runs)
    print(f"the report and the logs are in {results}")
    launcher.report(f"{unexpected} unexpected; {summary(runs)}")
    return 1 if unexpected else 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("zabkeeper")
    parser.add_argument("--reference", action="store_true")
    parser.add_argument("--classes", required=True)
    parser.add_argument("--jobs", type=int, required=True)
    try:
        return execute(parser.parse_args())
    except re.error as error:
        print(f"--classes is not a regular expression: {error}")
    except (SetupError, OSError) as error:
        print(error)
    return 2


if __name__ == "__main__":
    sys.exit(main())
