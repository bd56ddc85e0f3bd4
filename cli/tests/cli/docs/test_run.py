"""Gives the runner pages with mistakes, because a runner that accepts them tests nothing."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

RUNNER = Path(__file__).with_name("run.py")
NO_ENSEMBLE = "<!-- test: setup none -->\n"


def block(language: str, body: str, *markers: str) -> str:
    comments = "".join(f"<!-- test: {marker} -->\n" for marker in markers)
    return f"{comments}```{language}\n{body}\n```\n"


# Each page, and what the runner must say about it.
MISTAKES = [
    (block("sh", "true\nfalse\ntrue"), "exited with 1, not 0"),
    (block("sh", "false | cat"), "exited with 1, not 0"),
    ("1. Step\n\n   ```sh\n   false\n   ```\n", "exited with 1, not 0"),
    (block("sh", "exit 0"), "ended the shell"),
    (block("sh", "true", "prepare false"), "exited with 1, not 0"),
    (block("sh", "echo a", "interrupt after b"), "ended before it printed `b`"),
    (block("sh", "curl 127.0.0.1:4214/none", "setup dev"), "exited with 22"),
    (block("console", "$ true", "exit 1 from true"), "exited with 0, not 1"),
    (block("console", "$ true", "exit 1 from false"), "no command with `false`"),
    (block("console", "$ echo a 1\nb 2", r"varies \d"), "should print"),
    (block("console", "$ echo a; echo b", "optional lines ^a"), "should print"),
    (block("console", "$ echo a; echo b\na"), "should print"),
    (block("console", "$ echo a\na\nb"), "should print"),
    (block("console", "$ echo a-c-b\na...b...c"), "should print"),
    (block("console", "$ echo n1 5\nn2 5", "numbers vary"), "should print"),
    (block("sh", "echo 'a"), "unexpected EOF"),
    (block("bash", "true"), "write sh, console or text"),
    (block("", "true"), "write sh, console or text"),
    (block("sh", "true", "skip"), "unknown marker"),
    (block("sh", "true", "replace a with b"), "no `a` to replace"),
    ("<!-- test: prepare true -->\n", "no block follows"),
    (block("sh", "zabkeeper none", "run by .ci/deploy"), "does not read this page"),
    (block("sh", "systemctl start other"), "the stand-in does not know"),
]


def run_pages(pages: dict[str, str]) -> subprocess.CompletedProcess[str]:
    with tempfile.TemporaryDirectory() as directory:
        for name, page in pages.items():
            Path(directory, name).write_text(NO_ENSEMBLE + page)
        return subprocess.run(
            [sys.executable, RUNNER, *pages],
            cwd=directory,
            capture_output=True,
            text=True,
            check=False,
        )


class RunnerTest(unittest.TestCase):
    def test_reports_each_mistake(self) -> None:
        pages = {f"page-{n}.md": page for n, (page, _) in enumerate(MISTAKES)}
        result = run_pages(pages)
        self.assertEqual(result.returncode, 1)
        reports = ("\n" + result.stdout).split("\npage-")
        for number, (page, expected) in enumerate(MISTAKES):
            with self.subTest(page):
                report = [it for it in reports if it.startswith(f"{number}.md:")]
                self.assertIn(expected, "".join(report))

    def test_counts_each_way_separately(self) -> None:
        page = (
            block("sh", "a=1\ncat <<END\n$a\nEND")
            + block("console", "$ seq $a 4 |\n> sed s/^/-/\n-1\n...\n...4")
            # One process prints and waits. One that starts later could miss the signal.
            + block("sh", "cat <(echo up) -; sleep 1000", "interrupt after up")
            + block("sh", "sleep 1000", "replace 1000 with 0")
            + block("sh", "sudo systemctl daemon-reload")
            + block("sh", "kubectl version", "run by .ci/deploy")
            + block("sh", "zabkeeper status", "check only, too slow")
        )
        result = run_pages({"kubernetes.md": page})
        self.assertEqual(
            result.stdout.splitlines()[-1],
            "8 commands: 4 run as written, 1 run with changed arguments, "
            "1 run with a stand-in, 1 run by another test, 1 only checked for syntax",
            result.stdout,
        )

    def test_accepts_what_the_markers_allow(self) -> None:
        page = (
            block(
                "console",
                "$ echo id 7f; echo note\nid 3a",
                "varies [0-9a-f]{2}$",
                "optional lines ^note",
            )
            + block("sh", "flock file cat <(echo up) -", "keep running after up")
            + block("sh", "flock --nonblock file true", "exit 1 from flock")
        )
        result = run_pages({"page.md": page})
        self.assertEqual(result.returncode, 0, result.stdout)

    def test_leaves_the_files_of_the_host_alone(self) -> None:
        with tempfile.NamedTemporaryFile() as file:
            commands = f"$ test -e {file.name}\n$ test -w contrib\n$ test -w /usr/bin"
            page = block("console", commands, "exit 1 from test")
            result = run_pages({"page.md": page})
        self.assertEqual(result.returncode, 0, result.stdout)


if __name__ == "__main__":
    unittest.main()
