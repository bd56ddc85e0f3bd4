"""Tests two counters against lost packets, as docs/chaos.md describes. The first test fails.

Install kazoo and pytest, put `zabkeeper` into the PATH, and run `pytest` in this folder.
"""

import itertools
import json
import uuid
from subprocess import PIPE, Popen
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest
from kazoo.client import KazooClient
from kazoo.exceptions import BadVersionError
from kazoo.retry import ForceRetryError


@pytest.fixture
def chaos():
    command = ["zabkeeper", "dev", "--chaos=manual", "--output=json", "--watch-stdin"]
    dev = Popen(command, stdin=PIPE, stdout=PIPE)
    ready = json.loads(dev.stdout.readline())

    def faults(method, **rule):
        body = json.dumps(rule).encode() if rule else None
        try:
            return json.load(urlopen(Request(ready["chaos"]["control"], body, method=method)))
        except HTTPError as error:
            pytest.fail(error.read().decode())

    zk = KazooClient(ready["zookeeper"], timeout=30, command_retry={"max_tries": -1})
    zk.start(timeout=60)
    yield zk, faults
    zk.stop()
    dev.communicate()


def test_kazoo_counter(chaos):
    zk, faults = chaos
    counter = zk.Counter("/visits")
    faults("POST", fault="lose-reply", op="set", under="/visits")
    counter += 1
    assert counter.value == 1


def read(zk, path):
    data, stat = zk.get(path)
    return json.loads(data or '{"value": 0, "last": {}}'), stat.version


def increment(zk, path, writer):
    """Stores the id of each writer's last operation, so that a retry recognises its own write.

    Each thread or process needs its own `writer` name.
    """
    operation = uuid.uuid4().hex

    def attempt():
        counter, version = read(zk, path)
        if counter["last"].get(writer) == operation:
            return
        counter["value"] += 1
        counter["last"][writer] = operation
        try:
            zk.set(path, json.dumps(counter).encode(), version)
        except BadVersionError:
            raise ForceRetryError()

    zk.retry(attempt)


@pytest.mark.parametrize("fault", ["lose-request", "lose-reply"])
def test_increment(chaos, fault):
    """Injects the fault at the first request of `increment`, then at the second, and so on."""
    zk, faults = chaos
    for skip in itertools.count():
        path = zk.create(f"/visits-{skip}")
        faults("POST", fault=fault, skip=skip)
        increment(zk, path, "worker-1")
        fired = faults("GET")["fired"]
        faults("DELETE")
        counter, _ = read(zk, path)
        assert counter["value"] == 1, fired
        if not fired:
            break
