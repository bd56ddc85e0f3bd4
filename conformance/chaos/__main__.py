"""Runs one module of tests: `chaos PROGRAM NAME`.

It needs a network namespace of its own, because `dev` takes the default ports.
"""

import os
import signal
import sys
from pathlib import Path

import pytest

from harness import network

TEST_TIMEOUT_SECONDS = 540


def main(program: str, name: str) -> int:
    network.configure("ip", "link", "set", "lo", "up")
    # A shell's background jobs ignore SIGINT, and `dev` would inherit that.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    Path("zabkeeper").symlink_to(program)
    os.environ.update(
        PATH=f"{Path.cwd()}:{os.environ['PATH']}",
        PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
        # A killed `dev` cannot remove its directory.
        TMPDIR=str(Path.cwd()),
        no_proxy="*",
    )
    options = ["--quiet", "--tb=short", "-p", "no:cacheprovider"]
    options += ["-p", "pytest_timeout", f"--timeout={TEST_TIMEOUT_SECONDS}"]
    return pytest.main([*options, str(Path(__file__).with_name(f"test_{name}.py"))])


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
