"""Checks the events that a workload prints, one per line and in the order of time.

acquired RECIPE CLIENT  the client may rely on the lock or leadership from now on
released RECIPE CLIENT  it is about to give it up, or has lost its connection
put ITEM, acked ITEM    before and after an item is put into the queue
took ITEM               before an item is removed from the queue
wrote                   a node below /cache has changed
expected STATE          the final nodes below /cache, according to their writer
cached CLIENT STATE     the final nodes in a client's cache
done                    the queue is empty, and the workload ends
"""

import threading
from collections import Counter, defaultdict

CLIENT_COUNT = 4


class History:
    def __init__(self) -> None:
        # Notified after each event.
        self.changed = threading.Condition()
        self.counts: Counter[str] = Counter()
        self.holders: dict[str, set[int]] = {"lock": set(), "election": set()}
        self.items: defaultdict[str, set[str]] = defaultdict(set)
        self.expected_state: set[str] = set()
        self.cached_states: dict[str, set[str]] = {}
        self.violations: list[str] = []

    def record(self, line: str) -> None:
        with self.changed:
            self.apply(line.split())
            self.changed.notify_all()

    def apply(self, event: list[str]) -> None:
        match event:
            case ["acquired", recipe, client]:
                if others := self.holders[recipe]:
                    self.violations.append(f"{recipe}: {client} holds it with {others}")
                self.holders[recipe].add(int(client))
                self.counts[recipe] += 1
            case ["released", recipe, client]:
                self.holders[recipe].discard(int(client))
            case ["put" | "acked" | "took" as kind, item]:
                self.items[kind].add(item)
                self.counts[kind] += 1
            case ["expected", *state]:
                self.expected_state = set(state)
            case ["cached", client, *state]:
                self.cached_states[client] = set(state)
            case ["wrote" | "done" as kind]:
                self.counts[kind] += 1
            case _:
                self.violations.append(f"unknown event {event}")

    def check_final_state(self) -> None:
        if lost := self.items["acked"] - self.items["took"]:
            self.violations.append(f"queue: lost the items {sorted(lost)}")
        if invented := self.items["took"] - self.items["put"]:
            self.violations.append(f"queue: nobody put the items {sorted(invented)}")
        if not self.expected_state or len(self.cached_states) != CLIENT_COUNT:
            self.violations.append("cache: the final state was not reported")
        for client, state in self.cached_states.items():
            if difference := state ^ self.expected_state:
                self.violations.append(
                    f"cache {client} differs in {sorted(difference)}"
                )
