"""Checks commands that this test does not run: their files, targets and options."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

from page import Block, PageError
from sandbox import CHECKOUT, PROGRAMS

# Runs a script until it has parsed its arguments.
PARSE_ARGUMENTS_ONLY = """
import argparse, os, runpy, sys
parse = argparse.ArgumentParser.parse_args
argparse.ArgumentParser.parse_args = lambda self: (parse(self), os._exit(0))
del sys.argv[0]
sys.path.insert(0, os.path.dirname(sys.argv[0]))
runpy.run_path(sys.argv[0], run_name="__main__")
"""
CARGO_TARGET_DIRS = {"--test": "tests", "--bench": "benches", "--example": "examples"}


class CheckError(Exception):
    pass


def read_code(file: Path) -> str:
    """Leaves out comments, because mentioning a page does not run it."""
    lines = file.read_text().splitlines()
    return " ".join(line for line in lines if not re.match(r'\s*(#|//|""")', line))


def verify_other_test(checkout: Path, page: Path, block: Block) -> None:
    """The test or its Python scripts must read the page, or have each command."""
    test = checkout / str(block.markers.run_by)
    if not test.is_file():
        raise PageError(block.line, f"{block.markers.run_by} does not exist")
    code = read_code(test)
    for script in re.findall(r"python3 (\S+\.py)", code):
        code += read_code(checkout / script)
    if os.path.relpath(page.resolve(), checkout) in code:
        return
    for command in block.commands:
        text = without_comments(command.text)
        if single_spaced(text) not in single_spaced(code):
            message = f"{block.markers.run_by} neither reads this page nor has `{text}`"
            raise PageError(command.line, message)


def without_comments(text: str) -> str:
    return re.sub(r"\s+# .*", "", text)


def single_spaced(text: str) -> str:
    return " ".join(word for word in text.split() if word != "\\")


def simple_commands(text: str) -> Iterator[list[str]]:
    """Splits at operators such as `|` and `>`, and at the ends of lines."""
    text = without_comments(text).replace("\\\n", " ")
    lexer = shlex.shlex(text, posix=True, punctuation_chars="();<>|&\n")
    lexer.whitespace = " \t"
    lexer.whitespace_split = True
    lexer.commenters = ""
    words: list[str] = []
    for word in [*lexer, ";"]:
        if word.strip("();<>|&\n"):
            words.append(word)
        elif words:
            yield words
            words = []


def expect_success(arguments: list[str]) -> None:
    result = subprocess.run(
        arguments, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    if result.returncode != 0:
        raise CheckError(result.stderr)


def check_options(program: str, arguments: list[str]) -> None:
    """The parser refuses an unknown command or option before it reaches `--help`."""
    if "--" in arguments:
        arguments = arguments[: arguments.index("--")]
    expect_success([program, *arguments, "--help"])


def package_dirs(name: str | None) -> list[Path]:
    """The directory of this package, or those of all packages."""
    manifests = [*CHECKOUT.glob("*/Cargo.toml"), *CHECKOUT.glob("*/*/Cargo.toml")]
    dirs = [
        manifest.parent
        for manifest in manifests
        if name is None or f'[package]\nname = "{name}"' in manifest.read_text()
    ]
    if not dirs:
        raise CheckError(f"there is no package {name}")
    return dirs


def check_cargo(variables: list[str], arguments: list[str]) -> None:
    """The package and the target must exist, and know the variables and the filter."""
    values = dict(pairwise(arguments))
    packages = package_dirs(values.get("-p"))
    for option, folder in CARGO_TARGET_DIRS.items():
        if name := values.get(option):
            patterns = (f"{folder}/{name}.rs", f"{folder}/{name}/**/*.rs")
            files = [f for d in packages for p in patterns for f in d.glob(p)]
            if not files:
                raise CheckError(f"there is no target for {option} {name}")
            source = "".join(file.read_text() for file in files)
            expected = [f'"{variable}"' for variable in variables]
            last = arguments[-1]
            if option == "--test" and last != name and not last.startswith("-"):
                expected.append(last)
            if option == "--bench" and "--" in arguments:
                own = arguments[arguments.index("--") + 1 :]
                expected += [f'"{word}"' for word in own if word.startswith("--")]
            for word in expected:
                if word not in source:
                    raise CheckError(f"the source of {name} lacks {word}")


def check_simple_command(words: list[str]) -> None:
    for index, word in enumerate(words):
        path = word.rpartition("=")[2].removeprefix("./")
        top, slash, _ = path.partition("/")
        in_checkout = slash and top not in ("", "target") and (CHECKOUT / top).is_dir()
        if in_checkout and not (CHECKOUT / path).exists():
            raise CheckError(f"{path} does not exist")
        arguments = words[index + 1 :]
        # Elsewhere, the word can also name an image, a namespace or a service.
        is_program = index == 0 or words[index - 1] in ("--", "sudo")
        if word == "cargo":
            variables = [w.partition("=")[0] for w in words[:index] if "=" in w]
            check_cargo(variables, arguments)
            if arguments[0] == "run" and {"zabkeeper-sim", "--"} <= set(arguments):
                simulator_arguments = arguments[arguments.index("--") + 1 :]
                check_options(str(PROGRAMS / "zabkeeper-sim"), simulator_arguments)
        elif is_program and os.path.basename(word) in ("zabkeeper", "zabkeeper-sim"):
            check_options(word, arguments)
        elif in_checkout and word.startswith("peers/"):
            expect_success([sys.executable, "-c", PARSE_ARGUMENTS_ONLY, *words[index:]])


def check_command(text: str) -> None:
    for words in simple_commands(text):
        check_simple_command(words)
