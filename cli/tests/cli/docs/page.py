#!/usr/bin/env python3
"""Reads the commands and the markers of a page. README.md describes the syntax.

As a program, it prints the commands for shell scripts, each followed by a NUL byte.
"""

import argparse
import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

SETUPS = ("dev", "dev-tls", "machines", "machines-tls", "machines-token", "none")
# A list of what is allowed, so that commands cannot escape the test in a `bash` block.
OTHER_LANGUAGES = [
    "go",
    "http",
    "ini",
    "java",
    "javascript",
    "json",
    "mermaid",
    "properties",
    "python",
    "rust",
    "text",
    "toml",
    "xml",
    "yaml",
]
# The test that reads a page's `run by` blocks. On other pages, nothing would run them.
# The first name with which the page's path ends counts.
OTHER_TESTS = {
    "kubernetes/README.md": ".ci/deploy",
    "README.md": ".ci/readme",
    "containers.md": ".ci/deploy",
    "embedding.md": ".ci/embedding",
    "kubernetes.md": ".ci/deploy",
    "moving-from-zookeeper.md": "conformance/migration/manual.py",
    "moving-on-kubernetes.md": ".ci/deploy",
    "start.md": ".ci/readme",
    "zookeeper-tools.md": "conformance/migration/manual.py",
}
PROMPT = re.compile(r"(\w*)\$ (.*)")


class PageError(Exception):
    def __init__(self, line: int, message: str) -> None:
        super().__init__(f"{line}: {message}")


@dataclass
class Markers:
    """The markers that apply to one block."""

    prepare: list[str] = field(default_factory=list)
    replacements: list[tuple[str, str]] = field(default_factory=list)
    appended: str | None = None
    interrupt_after: str | None = None
    keeps_running: bool = False
    exit_codes: list[tuple[str, int]] = field(default_factory=list)
    numbers_vary: bool = False
    varying: list[str] = field(default_factory=list)
    optional_lines: list[str] = field(default_factory=list)
    run_by: str | None = None
    check_only: str | None = None


@dataclass
class Command:
    line: int
    text: str
    # None in `sh` blocks, whose output is not compared.
    output: list[str] | None = None
    # The word before the `$` of the prompt.
    machine: str = ""
    exit_code: int = 0
    markers: Markers = field(default_factory=Markers)

    def accepts(self, output: str) -> bool:
        """Compares the output with the page's, apart from what the markers let vary."""
        if self.output is None:
            return True
        shown = "".join(f"{line}\n" for line in self.output)
        expected = without_variation(shown, self.markers).splitlines()
        return output_matches(expected, without_variation(output, self.markers))


@dataclass
class Block:
    line: int
    heading: str
    markers: Markers
    commands: list[Command]


@dataclass
class Scenario:
    """Blocks that share a sandbox and a shell."""

    setup: str
    blocks: list[Block] = field(default_factory=list)
    is_repetition: bool = False


def output_matches(expected: list[str], output: str) -> bool:
    """`...` matches any text in a line, or as a whole line any number of lines."""
    patterns = (
        r"(?:.*\n)*"
        if line == "..."
        else ".*".join(map(re.escape, line.split("..."))) + r"\n"
        for line in expected
    )
    lines = "".join(line + "\n" for line in output.splitlines())
    return re.fullmatch("".join(patterns), lines) is not None


def without_numbers(text: str) -> str:
    """Keeps names such as n1. Drops padding, whose width depends on the numbers."""
    text = re.sub(r"(?<!\S)\d+\.\d+(?!\S)", "0", text)
    return re.sub(r" +", " ", re.sub(r"(?<![n\d])\d+", "0", text))


def without_variation(text: str, markers: Markers) -> str:
    """Applies to the page as to the real output."""
    lines = text.splitlines(keepends=True)
    for pattern in markers.optional_lines:
        lines = [line for line in lines if not re.search(pattern, line)]
    text = "".join(lines)
    for pattern in markers.varying:
        text = re.sub(pattern, "?", text, flags=re.MULTILINE)
    return without_numbers(text) if markers.numbers_vary else text


def syntax_error(script: str) -> str:
    """Empty for complete commands. An open here-document is only a warning to bash."""
    if script.endswith("\\"):
        return "the last line ends with a backslash"
    bash = subprocess.run(
        ["bash", "-n"], input=script, capture_output=True, text=True, check=False
    )
    return bash.stderr


def parse_sh(start: int, lines: list[str]) -> list[Command]:
    commands: list[Command] = []
    error = ""
    for number, line in enumerate(lines, start):
        if error:
            commands[-1].text += "\n" + line
        elif line.strip() and not line.lstrip().startswith("#"):
            commands.append(Command(number, line))
        else:
            continue
        error = syntax_error(commands[-1].text)
    if error:
        raise PageError(commands[-1].line, error)
    return commands


def parse_console(start: int, lines: list[str], markers: Markers) -> list[Command]:
    commands: list[Command] = []
    output: list[str] = []
    for number, line in enumerate(lines, start):
        if prompt := PROMPT.fullmatch(line):
            if prompt[1] and not (markers.run_by or markers.check_only):
                raise PageError(number, "this test has one shell: use the prompt `$`")
            output = []
            commands.append(
                Command(number, prompt[2], output, machine=prompt[1], markers=markers)
            )
        elif not commands:
            raise PageError(number, "a console block must begin with `$ `")
        elif line.startswith("> ") and not output:
            commands[-1].text += "\n" + line[2:]
        else:
            output.append(line)
    for command in commands:
        if error := syntax_error(command.text):
            raise PageError(command.line, error)
    return commands


def add_marker(markers: Markers, line: int, text: str) -> None:
    if match := re.fullmatch(r"prepare (.+)", text):
        markers.prepare.append(match[1])
    elif match := re.fullmatch(r"replace (.+?) with (.+)", text):
        markers.replacements.append((match[1], match[2]))
    elif match := re.fullmatch(r"append (.+)", text):
        markers.appended = match[1]
    elif match := re.fullmatch(r"interrupt after (.+)", text):
        markers.interrupt_after = match[1]
    elif match := re.fullmatch(r"keep running after (.+)", text):
        markers.interrupt_after = match[1]
        markers.keeps_running = True
    elif match := re.fullmatch(r"exit (\d+) from (.+)", text):
        markers.exit_codes.append((match[2], int(match[1])))
    elif match := re.fullmatch(r"varies (.+)", text):
        markers.varying.append(match[1])
    elif match := re.fullmatch(r"optional lines (.+)", text):
        markers.optional_lines.append(match[1])
    elif text == "numbers vary":
        markers.numbers_vary = True
    elif match := re.fullmatch(r"run by (\S+)", text):
        markers.run_by = match[1]
    elif match := re.fullmatch(r"check only, (.+)", text):
        markers.check_only = match[1]
    else:
        raise PageError(line, f"unknown marker `{text}`")


def read_fenced(
    start: int, indent: str, fence: str, lines: Iterator[tuple[int, str]]
) -> list[str]:
    body: list[str] = []
    for _, line in lines:
        if line.strip() == fence:
            return body
        body.append(line.removeprefix(indent))
    raise PageError(start, "the block does not end")


def parse_commands(
    line: int, language: str, body: list[str], markers: Markers
) -> list[Command]:
    if language == "sh":
        commands = parse_sh(line + 1, body)
    else:
        commands = parse_console(line + 1, body, markers)
    for old, _ in markers.replacements:
        if not any(old in command.text for command in commands):
            raise PageError(line, f"the block has no `{old}` to replace")
    for text, exit_code in markers.exit_codes:
        failing = [command for command in commands if text in command.text]
        if not failing:
            raise PageError(line, f"the block has no command with `{text}`")
        for command in failing:
            command.exit_code = exit_code
    return commands


def other_test(page: Path) -> str | None:
    path = page.resolve()
    return next((test for name, test in OTHER_TESTS.items() if path.match(name)), None)


def parse_page(path: Path) -> list[Scenario]:
    scenarios = [Scenario("dev")]
    markers = Markers()
    repeat_with_tls = False
    heading = ""
    number = 0
    lines = enumerate(path.read_text().splitlines(), 1)
    for number, line in lines:
        if fence := re.fullmatch(r"([ >]*)(```+|~~~+)([^`]*)", line):
            body = read_fenced(number, fence[1], fence[2], lines)
            language = fence[3]
            if language in ("sh", "console"):
                if markers.run_by not in (None, other_test(path)):
                    raise PageError(number, f"{markers.run_by} does not read this page")
                commands = parse_commands(number, language, body, markers)
                scenarios[-1].blocks.append(Block(number, heading, markers, commands))
                markers = Markers()
            elif language.partition(",")[0] not in OTHER_LANGUAGES:
                raise PageError(number, f"write sh, console or text, not `{language}`")
        elif title := re.fullmatch(r"#+ (.*)", line):
            heading = title[1]
        elif marker := re.fullmatch(r" *<!-- test: (.*) -->", line):
            if marker[1] == "repeat with TLS":
                repeat_with_tls = True
            elif marker[1] in (f"setup {name}" for name in SETUPS):
                scenarios.append(Scenario(marker[1].removeprefix("setup ")))
            else:
                add_marker(markers, number, marker[1])
        elif "<!-- test" in line:
            raise PageError(number, "a marker needs exactly one line of its own")
    if markers != Markers():
        raise PageError(number, "no block follows the last marker")
    if repeat_with_tls:
        scenarios += [
            Scenario("dev-tls", scenario.blocks, is_repetition=True)
            for scenario in scenarios
            if scenario.setup == "dev"
        ]
    return [scenario for scenario in scenarios if scenario.blocks]


def read_sections(path: Path, run_by: str | None) -> dict[str, list[Command]]:
    """The commands that have this `run by` marker, by their heading."""
    sections: dict[str, list[Command]] = {}
    for scenario in parse_page(path):
        for block in scenario.blocks:
            if block.markers.run_by == run_by and not scenario.is_repetition:
                sections.setdefault(block.heading, []).extend(block.commands)
    return sections


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("page", type=Path)
    parser.add_argument("--run-by", help="default: the commands without this marker")
    options = parser.parse_args()
    for commands in read_sections(options.page, options.run_by).values():
        for command in commands:
            print(command.text, end="\0")


if __name__ == "__main__":
    main()
