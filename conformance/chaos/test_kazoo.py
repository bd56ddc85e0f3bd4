"""Single faults expose the known bugs of kazoo's recipes, and spare correct code."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from chaos.dev import Dev, current_children
from migration.checks import DEADLINE_SECONDS, expect_eventually


def test_a_lost_reply_makes_the_counter_add_twice(dev: Dev) -> None:
    counter = dev.connect().Counter("/counter")
    dev.inject("lose-reply", op="set")
    counter += 1
    assert dev.fired("path", "result") == [("/counter", "succeeded")]
    assert counter.value == 2


def test_a_lost_reply_makes_the_queue_lose_its_item(dev: Dev) -> None:
    client = dev.connect()
    queue = client.Queue("/queue")
    queue.put(b"item")
    dev.inject("lose-reply", op="delete")
    assert queue.get() is None
    assert dev.fired("op", "result") == [("delete", "succeeded")]
    assert current_children(client, "/queue") == []


def test_a_lost_request_makes_a_nonblocking_lock_leave_an_orphan(dev: Dev) -> None:
    holder, contender = dev.connect(), dev.connect()
    lock = contender.Lock("/orphan")
    with holder.Lock("/orphan"):
        dev.inject("lose-request", op="delete")
        assert not lock.acquire(blocking=False)
    assert current_children(contender, "/orphan") == [lock.node]
    assert not holder.Lock("/orphan").acquire(blocking=False)


@pytest.mark.parametrize("op", ["create", "list", "delete"])
@pytest.mark.parametrize("fault", ["lose-request", "lose-reply"])
def test_the_blocking_lock_survives_a_loss(dev: Dev, fault: str, op: str) -> None:
    path = f"/lock-{fault}-{op}"
    # Kazoo looks for its lost node without a sync, so another server could hide it.
    holder, waiter = dev.connect(), dev.connect(node=0)
    lock = waiter.Lock(path)
    with holder.Lock(path):
        # Otherwise the fault could hit a create of the parent.
        waiter.sync(path)
        dev.inject(fault, op=op, session=waiter.client_id[0])
        acquiring = waiter.handler.spawn(lock.acquire)
        if op != "delete":
            expect_eventually("the fault", lambda: dev.fired("fault"))
        expect_eventually("a waiter", lambda: len(current_children(holder, path)) == 2)
        assert not lock.is_acquired
    acquiring.join(DEADLINE_SECONDS)
    assert lock.is_acquired
    assert current_children(holder, path) == [lock.node]
    lock.release()
    assert current_children(holder, path) == []
    assert dev.fired("fault", "op") == [(fault, op)]


def test_only_the_first_counter_of_the_manual_fails(example: Path) -> None:
    output = subprocess.run(
        [sys.executable, "-m", "pytest", "--quiet", "--color=no"],
        cwd=example.parent,
        env=dict(os.environ, PYTHONPATH=os.environ["KAZOO_DIR"]),
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    ).stdout
    print(output)
    assert "FAILED test_counter.py::test_kazoo_counter - assert 2 == 1" in output
    assert output.splitlines()[-1].startswith("1 failed, 2 passed in ")
