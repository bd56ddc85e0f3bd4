"""Starts and steers the clients of Workload.java."""

import subprocess
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from harness.ensemble import SMALL_JVM, ZOOKEEPER_JARS
from migration.checks import Difference

HISTORY = Path("history.txt")
FINISH_TIMEOUT_SECONDS = 300


def parse_counters(line: str) -> Counter[str]:
    pairs = (word.split("=") for word in line.split())
    return Counter({name: int(count) for name, count in pairs})


class Workload:
    def __init__(self, stack: ExitStack, endpoints: list[str], uses_sync: bool) -> None:
        command = ["java", "-Xmx200m", *SMALL_JVM, "-cp", ":".join(ZOOKEEPER_JARS)]
        command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=off"]
        command += ["-Dzookeeper.sasl.client=false"]
        command += [str(Path(__file__).with_name("Workload.java")), str(HISTORY)]
        self.process = subprocess.Popen(
            [*command, "sync" if uses_sync else "no-sync", *endpoints],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        stack.callback(self.process.kill)

    def send(self, command: str) -> None:
        try:
            print(command, file=self.process.stdin, flush=True)
        except BrokenPipeError as error:
            raise Difference("the clients have failed") from error

    def counters(self) -> Counter[str]:
        assert self.process.stdout
        self.send("count")
        if not (line := self.process.stdout.readline()):
            raise Difference("the clients have failed")
        return parse_counters(line)

    def hurry(self) -> None:
        self.send("hurry")

    def finish(self, endpoints: list[str]) -> Counter[str]:
        """Completes the history, with a read of every key at each of these servers."""
        command = " ".join(["finish", *endpoints]) + "\n"
        try:
            output, _ = self.process.communicate(command, FINISH_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired as error:
            raise Difference("the final reads get no answer") from error
        if self.process.returncode != 0:
            raise Difference("the clients have failed")
        return parse_counters(output)
