#!/usr/bin/env python3
"""Stands in for the program under whose name it is called in the sandbox.

Each stand-in has the effect that later commands rely on, and refuses what it does not know.
"""

import os
import select
import shlex
import signal
import socket
import subprocess
import sys
from itertools import pairwise
from pathlib import Path

from sandbox import BUILD_DIR, HOME, PROGRAMS, STAND_IN_CALLED

UNIT_FILE = Path("/etc/systemd/system/zabkeeper.service")
PID_FILE = Path("/run/zabkeeper.pid")
SERVICE_LOG = Path("/run/n1.log")
NOTIFY_SOCKET = Path("/run/notify")


class StandInError(Exception):
    pass


def cargo(arguments: list[str]) -> None:
    """Uses the programs that cargo has built for the tests."""
    installed = HOME / ".cargo/bin/zabkeeper"
    values = dict(pairwise(arguments))
    match arguments:
        case ["build", *_]:
            pass
        case ["install", "--path", "cli", "--locked", "--profile", "dist"]:
            installed.unlink(missing_ok=True)
            installed.symlink_to(PROGRAMS / "zabkeeper")
        case ["run", *_] if "--" in arguments:
            program = PROGRAMS / values.get("-p", "zabkeeper")
            if "--example" in values:
                program = BUILD_DIR / "examples" / values["--example"]
            os.execv(program, [str(program), *arguments[arguments.index("--") + 1 :]])
        case _:
            raise StandInError("the stand-in does not know these arguments")


def apt(arguments: list[str]) -> None:
    """Unpacks the package, and runs its program. .ci/debian really installs it."""
    match arguments:
        case ["install", package] if package.startswith("./"):
            subprocess.run(["dpkg-deb", "-x", package, "/run/package"], check=True)
            subprocess.run(["/run/package/usr/bin/zabkeeper", "--version"], check=True)
        case _:
            raise StandInError("the stand-in installs only a local package")


def useradd(arguments: list[str]) -> None:
    """Runs the real program on an empty user database."""
    Path("/run/users/etc").mkdir(parents=True)
    for name in ("passwd", "group"):
        Path("/run/users/etc", name).touch()
    subprocess.run(["/usr/sbin/useradd", "-P", "/run/users", *arguments], check=True)


def start_service() -> None:
    """Runs the command of the unit file, and waits as `Type=notify` does."""
    command = UNIT_FILE.read_text().split("\nExecStart=")[1].splitlines()[0]
    NOTIFY_SOCKET.unlink(missing_ok=True)
    with (
        socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notifications,
        SERVICE_LOG.open("a") as log,
    ):
        notifications.bind(str(NOTIFY_SOCKET))
        node = subprocess.Popen(
            shlex.split(command),
            env={"NOTIFY_SOCKET": str(NOTIFY_SOCKET)},
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
        PID_FILE.write_text(str(node.pid))
        ended = os.pidfd_open(node.pid)
        while ended not in select.select([notifications.fileno(), ended], [], [])[0]:
            if b"READY=1" in notifications.recv(4096):
                return
    PID_FILE.unlink()
    raise StandInError(f"the node exited with {node.wait()}")


def stop_service() -> None:
    if PID_FILE.exists():
        node = os.pidfd_open(int(PID_FILE.read_text()))
        signal.pidfd_send_signal(node, signal.SIGTERM)
        select.select([node], [], [])
        PID_FILE.unlink()


def systemctl(arguments: list[str]) -> None:
    match arguments:
        case ["daemon-reload"]:
            pass
        case ["start", "zabkeeper"] | ["enable", "--now", "zabkeeper"]:
            if not PID_FILE.exists():
                start_service()
        case ["stop", "zabkeeper"] | ["disable", "--now", "zabkeeper"]:
            stop_service()
        case ["restart", "zabkeeper"]:
            stop_service()
            start_service()
        case _:
            raise StandInError("the stand-in does not know these arguments")


def main() -> None:
    name = Path(sys.argv[0]).name
    arguments = sys.argv[1:]
    if name == "sudo":
        # The shell is root already, so the command runs as written.
        os.execvp(arguments[0], arguments)
    STAND_IN_CALLED.touch()
    programs = {"apt": apt, "cargo": cargo, "systemctl": systemctl, "useradd": useradd}
    try:
        programs[name](arguments)
    except StandInError as error:
        sys.exit(f"{name}: {error}")


if __name__ == "__main__":
    main()
