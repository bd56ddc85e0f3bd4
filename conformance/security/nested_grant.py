"""Recipes of a user whose only grant is on /teams/billing: `nested_grant PROGRAM`."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness.ensemble import SMALL_JVM, ZOOKEEPER_JARS
from security.checks import assert_equal, passes, refused
from security.client import SESSION_TIMEOUT_SECONDS, Code, Options, Tls
from security.dev_ensemble import DIRECTORY, DevEnsemble
from security.java_library import tls_properties
from security.kazoo_library import Handler, create_client, error_codes

sys.path.append(os.environ["KAZOO_DIR"])

from kazoo.client import KazooClient

GRANT = "/teams/billing"
CERTIFICATES = DIRECTORY / "certs/billing"
TLS = Tls(CERTIFICATES / "ca.crt", CERTIFICATES / "client.crt")
CURATOR_SOURCE = Path(__file__).with_name("CuratorRecipes.java")
CURATOR_JARS = tuple(
    f"/usr/share/java/{name}.jar"
    for name in ("curator-client", "curator-framework", "curator-recipes", "guava")
)
CURATOR_TIMEOUT_SECONDS = 120

dev = DevEnsemble()


def turn_access_on() -> None:
    for command in (
        "set teams/search 1",
        f"role add billing read,write,watch:{GRANT}",
        "user add billing --role billing --no-token",
        "certs client billing",
        "access on",
    ):
        dev.run_as_admin(command)


@contextmanager
def connect_kazoo() -> Iterator[KazooClient]:
    options = Options(dev.ready["zookeeper_tls"], None, TLS, None)
    client = create_client(options, Handler(None, lambda: None))
    client.start(SESSION_TIMEOUT_SECONDS)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def kazoo_recipes_run() -> None:
    with connect_kazoo() as first, connect_kazoo() as second:
        for recipe in ("Lock", "WriteLock", "Semaphore"):
            path = f"{GRANT}/kazoo/{recipe}"
            held, wanted = (getattr(it, recipe)(path) for it in (first, second))
            with held:
                assert_equal(wanted.acquire(blocking=False), False)
            assert_equal(wanted.acquire(timeout=SESSION_TIMEOUT_SECONDS), True)
            wanted.release()

        leaders: list[str] = []
        first.Election(f"{GRANT}/kazoo/election").run(leaders.append, "first")
        assert_equal(leaders, ["first"])

        counter = first.Counter(f"{GRANT}/kazoo/counter")
        counter += 2
        assert_equal(counter.value, 2)

        first.LockingQueue(f"{GRANT}/kazoo/queue").put(b"item")
        queue = second.LockingQueue(f"{GRANT}/kazoo/queue")
        assert_equal(queue.get(SESSION_TIMEOUT_SECONDS), b"item")
        assert_equal(queue.consume(), True)

        first.Party(f"{GRANT}/kazoo/party", "first").join()
        assert_equal(list(second.Party(f"{GRANT}/kazoo/party")), ["first"])


def curator_recipes_run() -> None:
    properties = [f"-Dzookeeper.{k}={v}" for k, v in tls_properties(TLS).items()]
    class_path = ":".join(ZOOKEEPER_JARS + CURATOR_JARS)
    command = ["java", "-Xmx200m", *SMALL_JVM, *properties, "-cp", class_path]
    command += ["-Dorg.slf4j.simpleLogger.defaultLogLevel=error", str(CURATOR_SOURCE)]
    command += [dev.ready["zookeeper_tls"], GRANT]
    subprocess.run(command, check=True, timeout=CURATOR_TIMEOUT_SECONDS)


def ancestors_reveal_only_that_they_exist() -> None:
    with connect_kazoo() as client:
        assert_equal(set(client.exists("/teams")), {0})
        for request in (
            lambda: client.get("/teams"),
            lambda: client.get_children("/teams"),
            lambda: client.exists("/teams", watch=print),
            lambda: client.exists("/teams/search"),
        ):
            with refused(Code.NO_AUTH), error_codes():
                request()


def main() -> int:
    turn_access_on()
    results = []
    for check in (kazoo_recipes_run, curator_recipes_run):
        results.append(passes(f"without {GRANT}", check))
        dev.run_as_admin(f"delete {GRANT} --recursive")
        dev.run_as_admin(f"set {GRANT} 1")
        results.append(passes(f"with {GRANT}", check))
        dev.run_as_admin(f"delete {GRANT} --recursive")
    results.append(passes("kazoo", ancestors_reveal_only_that_they_exist))
    dev.process.communicate()
    print(f"{results.count(True)} passed, {results.count(False)} failed")
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
