"""Runs `dev --tls` with the program that is the suite's first argument."""

import json
import os
import subprocess
import sys
from pathlib import Path

from harness.errors import SetupError

PROGRAM = sys.argv[1]
DIRECTORY = Path("dev").absolute()


class DevEnsemble:
    """One node, which stops when this process does."""

    def __init__(self) -> None:
        command = [PROGRAM, "dev", "--tls", "--nodes", "1", "--watch-stdin"]
        command += ["--data-dir", str(DIRECTORY), "--output", "json"]
        command += ["--base-port", os.environ["FIRST_PORT"]]
        self.process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
        )
        assert self.process.stdout
        line = self.process.stdout.readline()
        if not line:
            raise SetupError("zabkeeper dev --tls has exited")
        self.ready = json.loads(line)

    def run_as_admin(self, command: str) -> None:
        environment = dict(
            os.environ,
            ZABKEEPER_ENDPOINTS=self.ready["endpoints"],
            ZABKEEPER_TLS=self.ready["tls"],
        )
        subprocess.run(
            [PROGRAM, *command.split()],
            cwd=DIRECTORY,
            env=environment,
            stdout=subprocess.DEVNULL,
            check=True,
        )
