"""Runs checks: `MODULE ENDPOINTS [--quick] [--reference]`. --quick omits Java."""

import itertools
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager

from harness.credentials import SASL_PASSWORDS
from harness.errors import SetupError
from harness.ports import HOST
from security.client import (
    SESSION_TIMEOUT_SECONDS,
    Client,
    Code,
    Entry,
    Library,
    Login,
    Options,
    RequestError,
    Session,
    Tls,
)
from security.java_library import start_java_libraries
from security.kazoo_library import Kazoo

RETRY_SECONDS = 0.05
node_numbers = itertools.count()


class Fixture(ExitStack):
    """Closes the clients of one check."""

    def __init__(self, library: Library) -> None:
        super().__init__()
        self.library = library

    def connect(
        self,
        endpoint: str,
        login: Login | None = None,
        tls: Tls | None = None,
        session: Session | None = None,
    ) -> Client:
        client = self.library.connect(Options(endpoint, login, tls, session))
        self.callback(client.close)
        return client


Check = Callable[[Fixture], None]


def is_reference() -> bool:
    return "--reference" in sys.argv


def login(user: str) -> Login:
    return Login(user, SASL_PASSWORDS[user])


def create(
    client: Client, *acl: Entry, parent: str = "", is_ephemeral: bool = False
) -> str:
    path = f"{parent}/node-{next(node_numbers)}"
    client.create(path, list(acl), is_ephemeral)
    return path


def assert_equal(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"expected {expected!r}, got {actual!r}")


def assert_ids(client: Client, *ids: str) -> None:
    """Checks whoAmI, which also reports the address."""
    assert_equal(sorted(client.who_am_i()), sorted([f"ip:{HOST}", *ids]))


def assert_readable(client: Client, path: str) -> None:
    assert_equal(client.get(path), path)


@contextmanager
def refused(*codes: Code) -> Iterator[None]:
    try:
        yield
    except RequestError as error:
        if error.args[0] not in codes:
            raise AssertionError(f"expected {codes}, got {error}") from None
    else:
        raise AssertionError(f"expected {codes}, but the request succeeded")


def wait_for_reconnect(client: Client) -> None:
    deadline = time.monotonic() + SESSION_TIMEOUT_SECONDS
    while True:
        try:
            client.who_am_i()
            return
        except RequestError as error:
            if error.args[0] != Code.CONNECTION_LOSS or time.monotonic() > deadline:
                raise
        time.sleep(RETRY_SECONDS)


def passes(name: str, check: Callable[..., None], *arguments: object) -> bool:
    started = time.monotonic()
    try:
        check(*arguments)
    except SetupError:
        raise
    except Exception:  # noqa: BLE001
        print(f"FAIL {name}: {check.__name__}\n{traceback.format_exc()}")
        return False
    print(f"ok {time.monotonic() - started:5.1f} s  {name}: {check.__name__}")
    return True


def run_checks(
    wire_checks: Sequence[Callable[[], None]],
    checks: Sequence[Check],
    java_checks: Sequence[Check] = (),
) -> int:
    """Runs `checks` with each library, and returns the exit code."""
    try:
        java = [] if "--quick" in sys.argv else start_java_libraries()
        libraries = [Kazoo(), *java]
        results = [passes("wire", check) for check in wire_checks]
        for library, check in itertools.chain(
            itertools.product(libraries, checks), itertools.product(java, java_checks)
        ):
            with Fixture(library) as fixture:
                results.append(passes(library.name, check, fixture))
    except SetupError as error:
        print(error)
        return 2
    names = ", ".join(library.name for library in libraries)
    print(f"{results.count(True)} passed, {results.count(False)} failed ({names})")
    return 0 if all(results) else 1
