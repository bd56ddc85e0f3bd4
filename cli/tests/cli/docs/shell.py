"""A bash that keeps its variables and its directory from one command to the next."""

import os
import select
import signal
import subprocess
import time
from dataclasses import dataclass
from pathlib import Path

COMMAND_TIMEOUT_SECONDS = 180
POLL_INTERVAL_SECONDS = 0.05
SCRIPT = Path("/run/command")
# Like a terminal at which nobody types, this pipe has neither data nor an end.
IDLE_INPUT = Path("/run/idle-input")
# The exit code of a program that leaves Ctrl-C to the kernel.
INTERRUPTED = 128 + signal.SIGINT


@dataclass
class Result:
    exit_code: int
    output: str


class ShellError(Exception):
    pass


class Shell:
    def __init__(self) -> None:
        # The test may have been started with SIGINT ignored, which commands would inherit.
        signal.signal(signal.SIGINT, signal.SIG_DFL)
        self.bash = subprocess.Popen(
            ["bash"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            bufsize=0,
        )
        os.mkfifo(IDLE_INPUT)
        self.command_count = 0
        self.output_file = Path()
        self.deadline = 0.0

    def run(
        self,
        command: str,
        interrupt_after: str | None = None,
        keeps_running: bool = False,
    ) -> Result:
        self.command_count += 1
        # Background jobs of earlier commands keep writing to their own files.
        self.output_file = Path(f"/run/output-{self.command_count}")
        self.output_file.touch()
        self.deadline = time.monotonic() + COMMAND_TIMEOUT_SECONDS
        # A command before `head` may fail only because nobody reads its output.
        pipefail = "+o" if "| head" in command else "-o"
        SCRIPT.write_text(f"set {pipefail} pipefail; {command}\n")
        source = f"source {SCRIPT} >>{self.output_file} 2>&1"
        if interrupt_after is None:
            self.send(f"{source} </dev/null; echo $?")
            return Result(self.read_number(), self.output())
        # Job control gives the command a process group, as a terminal does. The trap
        # lets the subshell wait for the command, and exit with its code instead of
        # running the rest of the line.
        self.send(f"set -m; (trap exit INT; {source} <>{IDLE_INPUT}) & set +m; echo $!")
        group = self.read_number()
        if not keeps_running:
            self.send(f"wait {group}; echo $?")
        while interrupt_after not in self.output():
            if self.has_answer() and interrupt_after not in self.output():
                raise self.error(f"ended before it printed `{interrupt_after}`")
        output = self.output()
        if keeps_running:
            return Result(0, output)
        try:
            os.killpg(group, signal.SIGINT)
        except ProcessLookupError:
            pass
        exit_code = self.read_number()
        return Result(0 if exit_code == INTERRUPTED else exit_code, output)

    def send(self, line: str) -> None:
        assert self.bash.stdin
        self.bash.stdin.write(line.encode() + b"\n")

    def has_answer(self) -> bool:
        assert self.bash.stdout
        if time.monotonic() > self.deadline:
            raise self.error(f"did not end within {COMMAND_TIMEOUT_SECONDS} s")
        return bool(select.select([self.bash.stdout], [], [], POLL_INTERVAL_SECONDS)[0])

    def read_number(self) -> int:
        assert self.bash.stdout
        while not self.has_answer():
            pass
        line = self.bash.stdout.readline()
        if not line:
            raise self.error("ended the shell")
        return int(line)

    def output(self) -> str:
        return self.output_file.read_text(errors="replace")

    def error(self, problem: str) -> ShellError:
        return ShellError(f"{problem}. It printed:\n{self.output()}")
