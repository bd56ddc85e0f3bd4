"""Lets the memory that backups leave in the allocator reach its limit before the run.

Each of glibc's arenas keeps the freed buffer of the last backup that used it. At the
rate of the run, backups need hours to reach all arenas, and the rise looks like a leak.

This step must follow the load's warm-up. That leaves free blocks in the arenas whose
pages were never written, and they become resident when a backup first uses them.
"""

import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from soak.nodes import Nodes
from soak.samples import STEADY_NODES

ROUNDS = 20
ATTEMPTS_PER_ROUND = 100
# A node runs one backup at a time, but concurrent requests make it start more threads.
CONCURRENCY = 16
# A node ends an idle thread after 10 s, and the next thread gets another arena.
PAUSE_SECONDS = 11


def warm_up(nodes: Nodes) -> None:
    for _ in range(ROUNDS):
        for node in STEADY_NODES:
            with ThreadPoolExecutor(CONCURRENCY) as pool:
                attempts = [
                    pool.submit(try_backup, nodes, node)
                    for _ in range(ATTEMPTS_PER_ROUND)
                ]
            if sum(future.result() for future in attempts) == 0:
                raise RuntimeError(f"node {node} refused all backups of a round")
        time.sleep(PAUSE_SECONDS)


def try_backup(nodes: Nodes, node: int) -> bool:
    """False if the node is busy with another backup."""
    try:
        nodes.back_up(node)
    except subprocess.CalledProcessError as error:
        if b"another backup of this node is running" in error.stderr:
            return False
        print(error.stderr.decode(), end="")
        raise
    return True
