"""Shows that the checker notices each kind of violation."""

import unittest

from recipes.history import CLIENT_COUNT, History

CORRECT_EVENTS = [
    "acquired lock 0",
    "acquired election 1",
    "released lock 0",
    "acquired lock 1",
    "put 1",
    "acked 1",
    "took 1",
    "put 2",
    "expected a=1 b=2",
    *(f"cached {client} b=2 a=1" for client in range(CLIENT_COUNT)),
]


def violations(events: list[str]) -> list[str]:
    history = History()
    for event in events:
        history.record(event)
    history.check_final_state()
    return history.violations


class HistoryTest(unittest.TestCase):
    def test_correct_history_passes(self) -> None:
        self.assertEqual(violations(CORRECT_EVENTS), [])

    def test_each_wrong_event_is_a_violation(self) -> None:
        for event in (
            "acquired lock 2",
            "acquired election 0",
            "acked 2",
            "took 3",
            "cached 0 a=1",
            "cached 0 a=1 b=1",
            "cached 0 a=1 b=2 c=3",
        ):
            with self.subTest(event):
                self.assertEqual(len(violations([*CORRECT_EVENTS, event])), 1)

    def test_missing_cache_is_a_violation(self) -> None:
        self.assertEqual(len(violations(CORRECT_EVENTS[:-1])), 1)
