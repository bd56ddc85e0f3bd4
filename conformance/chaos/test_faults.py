"""Random mode, and the faults of sessions and nodes."""

import runpy
from contextlib import suppress
from pathlib import Path
from typing import Any

from kazoo.client import KazooState
from kazoo.exceptions import ConnectionLoss

from chaos.dev import Dev, current_children
from migration.checks import DEADLINE_SECONDS, expect_eventually
from recipes.faults import SESSION_TIMEOUT_SECONDS

SEEDS = range(20)
INCREMENT_COUNT = 30
RATE = 0.05


def test_random_faults_break_the_counter_of_kazoo(dev: Dev) -> None:
    client = dev.connect()

    def count(seed: int) -> int:
        counter = client.Counter(f"/wrong-{seed}")
        dev.inject("random", seed=seed, rate=RATE)
        for _ in range(INCREMENT_COUNT):
            counter += 1
        dev.reset()
        return client.retry(lambda: counter.value)

    assert any(count(seed) > INCREMENT_COUNT for seed in SEEDS)


def test_the_corrected_counter_survives_random_faults(dev: Dev, example: Path) -> None:
    functions = runpy.run_path(str(example))
    client = dev.connect()
    fired = []
    for seed in SEEDS:
        path = client.create(f"/correct-{seed}")
        dev.inject("random", seed=seed, rate=RATE)
        for _ in range(INCREMENT_COUNT):
            functions["increment"](client, path, "writer")
        fired += dev.fired("fault", "op", "result")
        dev.reset()
        counter, _ = client.retry(functions["read"], client, path)
        assert counter["value"] == INCREMENT_COUNT, f"seed {seed}"
    assert ("lose-reply", "set", "succeeded") in fired


def test_a_seed_repeats_the_faults_of_a_sequential_client(dev: Dev) -> None:
    def faults(seed: int) -> list[tuple[Any, ...]]:
        client = dev.connect()
        dev.inject("random", seed=seed, rate=0.3)
        for number in range(20):
            client.retry(client.exists, f"/key-{number}")
        fired = dev.fired("request", "fault", "path", "ms")
        dev.reset()
        return fired

    first = faults(7)
    assert first
    assert faults(7) == first
    assert faults(8) != first


def test_expire_suspends_a_holder_before_its_successor_acquires(dev: Dev) -> None:
    holder, successor = dev.connect(SESSION_TIMEOUT_SECONDS), dev.connect()
    assert holder.Lock("/lock").acquire()
    states: list[str] = []
    holder.add_listener(states.append)
    dev.inject("expire", session=holder.client_id[0])
    assert successor.Lock("/lock").acquire(timeout=DEADLINE_SECONDS)
    assert states[:1] == [KazooState.SUSPENDED]
    expect_eventually("the holder learns of it", lambda: KazooState.LOST in states)
    assert states[:2] == [KazooState.SUSPENDED, KazooState.LOST]


def test_kill_leader_loses_no_acknowledged_write(dev: Dev) -> None:
    client = dev.connect()
    client.create("/writes")
    states: list[str] = []
    client.add_listener(states.append)
    acknowledged = set()
    for _ in range(3):
        states.clear()
        writes = [client.create_async("/writes/", sequence=True) for _ in range(300)]
        writes[0].get(timeout=DEADLINE_SECONDS)
        dev.inject("kill-leader")
        for write in writes:
            with suppress(ConnectionLoss):
                name = write.get(timeout=DEADLINE_SECONDS).removeprefix("/writes/")
                # A later write could take the number of a lost one.
                assert name not in acknowledged
                acknowledged.add(name)
        expect_eventually("a reconnect", lambda: KazooState.CONNECTED in states)
        dev.reset()
        assert acknowledged <= set(current_children(client, "/writes"))
