"""What the checks of this package share."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TypeVar

from kazoo.client import KazooClient
from kazoo.retry import KazooRetry

DEADLINE_SECONDS = 90
T = TypeVar("T")


class Difference(Exception):
    """A check has failed."""


def expect_equal(description: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise Difference(
            f"{description}: expected {expected!r:.600}, got {actual!r:.600}"
        )


def expect_eventually(
    description: str, condition: Callable[[], T | None], poll_seconds: float = 0.05
) -> T:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise Difference(f"not within {DEADLINE_SECONDS} s: {description}")
        time.sleep(poll_seconds)
    return result


def while_disconnected() -> KazooRetry:
    return KazooRetry(max_tries=-1, max_delay=0.2, ignore_expire=False)


def retry(function: Callable[..., T], *arguments: object) -> T:
    """Repeats the call after a lost connection, but not after a lost session."""
    return while_disconnected()(function, *arguments)


@contextmanager
def super_client(endpoints: str, timeout_seconds: int = 60) -> Iterator[KazooClient]:
    client = KazooClient(
        endpoints,
        timeout=timeout_seconds,
        auth_data=[("digest", "super:test")],
        connection_retry=KazooRetry(max_tries=-1, max_delay=0.2),
        command_retry=while_disconnected(),
    )
    client.start(DEADLINE_SECONDS)
    try:
        yield client
    finally:
        client.stop()
        client.close()
