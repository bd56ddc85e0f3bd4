"""Checks the project's Python code, and the checkers of its suites."""

import os
import subprocess
import sys
from pathlib import Path

from harness import packages
from harness.suites import FOLDER

UNIT_TESTS = ("recipes.test_history", "soak.test_verdict", "upstream.test_verdict")


def lint(cache: Path) -> bool:
    packages.install(packages.LINTERS, cache)
    linters = packages.LINTERS.directory(cache)
    ruff = str(linters / "bin/ruff")
    mypy = [sys.executable, "-m", "mypy", "--cache-dir", str(cache / "mypy")]
    commands = [
        [ruff, "check", "--no-cache", ".", "run"],
        [ruff, "format", "--no-cache", "--check", ".", "run"],
        [*mypy, "."],
        [sys.executable, "-B", "-m", "unittest", "--quiet", *UNIT_TESTS],
    ]
    page_reader = FOLDER.parent / "cli/tests/cli/docs"
    environment = dict(os.environ, PYTHONPATH=str(linters), MYPYPATH=str(page_reader))
    results = [
        subprocess.run(command, cwd=FOLDER, env=environment, check=False)
        for command in commands
    ]
    peers_commands = [
        [ruff, "check", "--no-cache", "comparison"],
        [*mypy, "--disallow-untyped-defs", "--follow-imports=silent", "comparison"],
    ]
    bench = FOLDER.parent / "bench"
    results += [
        subprocess.run(command, cwd=bench, env=environment, check=False)
        for command in peers_commands
    ]
    test_commands = [
        [ruff, "check", "--no-cache", "."],
        [ruff, "format", "--no-cache", "--check", "."],
        [*mypy, "--disallow-untyped-defs", "."],
    ]
    results += [
        subprocess.run(command, cwd=FOLDER.parent / tests, env=environment, check=False)
        for tests in ["cli/tests/cli/docs", "contrib/tests"]
        for command in test_commands
    ]
    script_commands = [
        [ruff, "check", "--no-cache"],
        [ruff, "format", "--no-cache", "--check"],
        [*mypy, "--disallow-untyped-defs"],
    ]
    scripts = FOLDER.parent / ".ci"
    results += [
        subprocess.run([*command, script], cwd=scripts, env=environment, check=False)
        for script in ["fuzz", "mutants", "../bench/variants"]
        for command in script_commands
    ]
    return all(result.returncode == 0 for result in results)
