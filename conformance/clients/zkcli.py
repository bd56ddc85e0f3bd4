"""Runs zkCli.sh, and with it Apache's Java client, and checks what it prints."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator

from clients.zkcli_steps import EVENTS, SINGLE_COMMANDS, STEPS

ZKCLI = "/usr/share/zookeeper/bin/zkCli.sh"
TIMEOUT_SECONDS = 300
# The output of the client's command `version`, which separates the steps.
SEPARATOR = re.compile(r"^ZooKeeper CLI version:.*$\n?", re.MULTILINE)


def run_client(
    endpoint: str, arguments: list[str], commands: str = ""
) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [ZKCLI, "-server", endpoint, *arguments],
        input=commands,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        env=dict(os.environ, CLIENT_JVMFLAGS="-XX:TieredStopAtLevel=1 -Xmx200m"),
        timeout=TIMEOUT_SECONDS,
        check=False,
    )


def session_failures(endpoint: str) -> Iterator[str]:
    commands = [step.command.replace("ENDPOINT", endpoint) for step in STEPS]
    script = "\nversion\n".join(["", *commands, "quit\n"]).lstrip()
    session = run_client(endpoint, [], script)
    if session.returncode != 0:
        yield f"the session exited with {session.returncode}"
    transcript = re.sub(r"(?m)^SLF4J:.*\n", "", session.stdout)
    outputs = SEPARATOR.split(transcript)
    if len(outputs) != len(STEPS) + 2:
        yield f"the client ended after {len(outputs) - 2} steps:\n{outputs[-1]}"
    for step, raw_output in zip(STEPS, outputs[1:], strict=False):
        output = re.sub(r"\n*WATCHER::\n\nWatchedEvent.*\n?", "\n", raw_output)
        for pattern in step.required:
            if not re.search(pattern, output, re.MULTILINE):
                yield f"{step.command}: expected {pattern} in:\n{output}"
        if step.forbidden and re.search(step.forbidden, output):
            yield f"{step.command}: unexpected output:\n{output}"
    for kind, path in EVENTS:
        if (
            f"WatchedEvent state:SyncConnected type:{kind} path:{path}\n"
            not in transcript
        ):
            yield f"no event {kind} for {path}"


def single_command_failures(endpoint: str) -> Iterator[str]:
    for command, expected in SINGLE_COMMANDS.items():
        result = run_client(endpoint, command.split())
        if result.returncode != expected:
            yield f"{command} exited with {result.returncode}:\n{result.stdout}"


def main(endpoints: str) -> int:
    endpoint = endpoints.split(",")[0]
    failures = [*session_failures(endpoint), *single_command_failures(endpoint)]
    for failure in failures:
        print("FAIL", failure)
    print(
        f"{len(STEPS)} steps, {len(EVENTS)} events, "
        f"{len(SINGLE_COMMANDS)} single commands, {len(failures)} failed"
    )
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
