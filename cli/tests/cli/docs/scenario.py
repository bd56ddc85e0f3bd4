"""Runs the blocks of the scenario on stdin. run.py starts this script in new namespaces."""

import json
import pickle
import re
import sys
from dataclasses import replace
from enum import Enum
from pathlib import Path

import sandbox
from page import (
    Block,
    Command,
    Markers,
    PageError,
    Scenario,
    output_matches,
    without_variation,
)
from shell import Shell, ShellError

# Any command may print these lines when the machine is busy.
DELAY_NOTICE = re.compile(
    r"^(zabkeeper: (no answer yet |waiting for an answer |waiting: |still trying: )"
    r"|n\d+: its event loop was blocked ).*\n",
    re.MULTILINE,
)


class Outcome(Enum):
    RUN = "run as written"
    CHANGED = "run with changed arguments"
    STAND_IN = "run with a stand-in"
    OTHER_TEST = "run by another test"
    CHECKED = "only checked for syntax"


def configure_curl(command: Command) -> None:
    options = ["silent", "show-error"]
    # Without output to compare, only the exit code can reveal an HTTP error.
    if command.output is None and "--fail-with-body" not in command.text:
        options.append("fail")
    (sandbox.HOME / ".curlrc").write_text("\n".join(options) + "\n")


def execute(shell: Shell, command: Command, markers: Markers) -> None:
    configure_curl(command)
    try:
        result = shell.run(command.text, markers.interrupt_after, markers.keeps_running)
    except ShellError as error:
        raise PageError(command.line, f"$ {command.text}\n{error}") from error
    output = without_variation(DELAY_NOTICE.sub("", result.output), markers)
    expected = command.output
    if expected:
        expected = without_variation("\n".join(expected) + "\n", markers).splitlines()
    if result.exit_code != command.exit_code:
        problem = f"exited with {result.exit_code}, not {command.exit_code}"
    elif expected is None or output_matches(expected, output):
        return
    else:
        problem = "\n".join(["should print:", *expected, "but did not"])
    message = f"$ {command.text}\n{problem}. It printed:\n{result.output}"
    raise PageError(command.line, message)


def run_command(shell: Shell, command: Command, markers: Markers) -> Outcome:
    text = command.text
    for old, new in markers.replacements:
        text = text.replace(old, new)
    if markers.appended:
        text = re.sub(r"\s+# .*", "", text) + " " + markers.appended
    sandbox.STAND_IN_CALLED.unlink(missing_ok=True)
    execute(shell, replace(command, text=text), markers)
    if sandbox.STAND_IN_CALLED.exists():
        return Outcome.STAND_IN
    return Outcome.RUN if text == command.text else Outcome.CHANGED


def run_block(shell: Shell, block: Block) -> list[Outcome]:
    for preparation in block.markers.prepare:
        execute(shell, Command(block.line, preparation), Markers())
    if block.markers.run_by:
        return [Outcome.OTHER_TEST] * len(block.commands)
    if block.markers.check_only:
        return [Outcome.CHECKED] * len(block.commands)
    return [run_command(shell, command, block.markers) for command in block.commands]


def run_scenario(scenario: Scenario) -> list[Outcome]:
    """Returns the outcome of each command, and raises PageError at the first failure."""
    shell = Shell()
    setup = f"source {sandbox.HARNESS}/setups.sh"
    if any(not (b.markers.run_by or b.markers.check_only) for b in scenario.blocks):
        setup += " && setup_" + scenario.setup.replace("-", "_")
    execute(shell, Command(scenario.blocks[0].line, setup), Markers())
    return [outcome for block in scenario.blocks for outcome in run_block(shell, block)]


def node_logs() -> str:
    """The last lines that the nodes of the setup have logged."""
    return "".join(
        f"--- {log.name}\n" + "".join(log.read_text().splitlines(keepends=True)[-5:])
        for log in sorted(Path("/run").glob("*.log"))
    )


def main() -> None:
    scenario = pickle.load(sys.stdin.buffer)
    sandbox.enter(checkout=Path(sys.argv[1]), program=Path(sys.argv[2]))
    try:
        outcomes = run_scenario(scenario)
    except PageError as error:
        sys.exit(f"{error}\n{node_logs()}")
    print(json.dumps([outcome.value for outcome in outcomes]))


if __name__ == "__main__":
    main()
