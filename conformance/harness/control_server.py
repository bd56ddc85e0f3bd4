"""Executes the commands of `control.py`."""

import shlex
import signal
import socketserver
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.ensemble import Ensemble
from harness.errors import SetupError
from harness.successor import Successor


def execute(ensemble: Ensemble, verb: str, node: int) -> None:
    if node not in ensemble.nodes:
        raise ValueError("no such node")
    match verb:
        case "stop":
            ensemble.stop(node)
        case "kill":
            ensemble.stop(node, signal.SIGKILL)
        case "run":
            ensemble.start(node)
            ensemble.wait_until_serving()
        case "pause":
            ensemble.send_signal(node, signal.SIGSTOP)
        case "resume":
            ensemble.send_signal(node, signal.SIGCONT)
        case _:
            raise ValueError("the verbs are stop, kill, run, pause and resume")


@contextmanager
def serve(directory: Path, handle: Callable[[list[str]], None]) -> Iterator[str]:
    """Yields a command that passes its arguments to `handle`."""

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            try:
                handle(self.rfile.readline().decode().split())
                reply = "ok"
            except (SetupError, KeyError, ValueError) as error:
                reply = repr(error)
            self.wfile.write(reply.encode())

    path = directory / "control"
    client = Path(__file__).with_name("control.py")
    with socketserver.UnixStreamServer(str(path), Handler) as server:
        path.chmod(0o600)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield shlex.join([sys.executable, "-IS", str(client), str(path)])
        finally:
            server.shutdown()


@contextmanager
def serve_control(ensemble: Ensemble) -> Iterator[str]:
    """Yields the value of SERVER_CTL: a command with the fields {verb} and {i}."""

    def handle(arguments: list[str]) -> None:
        verb, node = arguments
        execute(ensemble, verb, int(node))

    with serve(ensemble.directory, handle) as command:
        yield command + " {verb} {i}"


@contextmanager
def serve_move(successor: Successor) -> Iterator[str]:
    """Yields the value of MOVE_CTL: a command that replaces ZooKeeper with Zabkeeper."""
    with serve(successor.directory, lambda _: successor.take_over()) as command:
        yield command + " move all"
