"""The verdict must find leaks and broken runs, and accept what is bounded."""

import random
import unittest
from collections.abc import Callable
from xml.etree import ElementTree

from soak.graph import draw
from soak.report import describe_sled
from soak.samples import (
    NODES,
    OPERATIONS_PER_SECOND,
    RESTART_SECONDS,
    SAMPLE_SECONDS,
    Samples,
)
from soak.verdict import MIB, judge, judge_heavy

HOUR = 3600
LEVELS = {
    "heap_bytes": 30 * MIB,
    "descriptors": 28,
    "threads": 27,
    "disk_bytes": 60 * MIB,
    "history_bytes": 14 * MIB,
    "keys": 800,
    "sessions": 20,
    "watches": 0,
}
LATENCIES = {
    "write_median_ms": 4,
    "write_p99_ms": 20,
    "read_median_ms": 1,
    "read_p99_ms": 8,
}


def healthy_row(seconds: int, planned: int) -> dict[str, float]:
    row: dict[str, float] = {"seconds": seconds, "planned_seconds": planned}
    row |= {"failed_nodes": 0, "errors": 0, **LATENCIES}
    row |= {name: SAMPLE_SECONDS * rate for name, rate in OPERATIONS_PER_SECOND.items()}
    is_down = seconds % RESTART_SECONDS == 0
    row["restarts"] = int(is_down)
    for node in NODES[:-1] if is_down else NODES:
        row |= {f"n{node}_{name}": level for name, level in LEVELS.items()}
        row[f"n{node}_checkpoints"] = seconds // 50
        row[f"n{node}_history_oldest"] = seconds // 90
    return row


def healthy_run(planned: int = 2 * HOUR) -> Samples:
    times = range(SAMPLE_SECONDS, planned + 1, SAMPLE_SECONDS)
    return Samples([healthy_row(seconds, planned) for seconds in times])


def run_with(**additions: Callable[[float], float]) -> Samples:
    """Adds a function of the time to each of these columns."""
    samples = healthy_run()
    for row in samples.rows:
        for column in additions.keys() & row.keys():
            row[column] += additions[column](row["seconds"])
    return samples


def saw_tooth(seconds: float, period: int) -> float:
    return seconds % period / period * 16 * MIB


class VerdictTest(unittest.TestCase):
    def expect(self, samples: Samples, *problems: str) -> None:
        self.assertEqual(judge(samples).problems, list(problems))

    def test_a_level_run_passes(self) -> None:
        self.expect(healthy_run())
        self.assertTrue(judge(healthy_run()).growths)

    def test_growth_that_ends_in_the_first_half_passes(self) -> None:
        self.expect(run_with(n1_heap_bytes=lambda time: 10_000 * min(time, HOUR)))

    def test_saw_teeth_pass_but_do_not_hide_a_leak(self) -> None:
        for period in (190, 410, 670):
            with self.subTest(period=period):
                samples = healthy_run()
                for row in samples.rows:
                    row["n2_disk_bytes"] += saw_tooth(row["seconds"], period)
                self.expect(samples)
                for row in samples.rows:
                    row["n2_disk_bytes"] += 8 * MIB * row["seconds"] / HOUR
                self.expect(samples, "n2_disk_bytes keeps growing")

    def test_a_slow_leak_of_each_series_fails(self) -> None:
        growth_per_hour = {
            "n1_heap_bytes": 2.5 * MIB,
            "n3_heap_bytes": 2.5 * MIB,
            "n3_disk_bytes": 5 * MIB,
            "n1_keys": 25,
            "n2_sessions": 12,
            "n2_watches": 12,
            "write_median_ms": 10,
            "write_p99_ms": 50,
            "read_median_ms": 3,
            "read_p99_ms": 20,
        }
        for column, growth in growth_per_hour.items():
            with self.subTest(column):
                samples = healthy_run()
                for row in samples.rows:
                    if column in row:
                        row[column] += growth * row["seconds"] / HOUR
                self.expect(samples, f"{column} keeps growing")

    def test_files_that_pile_up_late_on_the_restarted_node_fail(self) -> None:
        def late_growth(time: float) -> float:
            return 20 * MIB * max(0, time / HOUR - 1.5)

        self.expect(run_with(n3_disk_bytes=late_growth), "n3_disk_bytes keeps growing")

    def test_a_leak_of_100_bytes_per_write_fails_within_30_minutes(self) -> None:
        samples = healthy_run(1800)
        self.expect(samples)
        writes_per_second = OPERATIONS_PER_SECOND["sets"]
        for row in samples.rows:
            row["n2_heap_bytes"] += 100 * writes_per_second * row["seconds"]
        self.expect(samples, "n2_heap_bytes keeps growing")

    def test_a_descriptor_or_thread_for_each_fourth_restart_fails(self) -> None:
        def steps(time: float) -> float:
            return time // (4 * RESTART_SECONDS)

        self.expect(run_with(n1_descriptors=steps), "all_descriptors keeps growing")
        self.expect(run_with(n2_threads=steps), "all_threads keeps growing")

    def test_a_change_of_the_leader_passes(self) -> None:
        self.expect(
            run_with(
                n1_descriptors=lambda time: 4 * (time < 1.5 * HOUR),
                n2_descriptors=lambda time: 4 * (time >= 1.5 * HOUR),
            )
        )

    def test_bursts_of_latency_pass(self) -> None:
        generator = random.Random(1)

        def bursts(time: float) -> float:
            return 500 * (time > 1.5 * HOUR and generator.random() < 0.7)

        self.expect(run_with(write_p99_ms=bursts))

    def test_a_stall_of_any_operation_fails(self) -> None:
        for name in OPERATIONS_PER_SECOND:
            with self.subTest(name):
                samples = healthy_run()
                for row in samples.between(HOUR, HOUR + 600).rows:
                    row[name] = 0
                self.expect(samples, f"{name} stalled after 3600 s")

    def test_many_errors_fail(self) -> None:
        self.expect(run_with(errors=lambda time: 5))
        self.expect(run_with(errors=lambda time: 15), "21600 operations failed")

    def test_a_failed_node_fails(self) -> None:
        samples = run_with(failed_nodes=lambda time: time == 2 * HOUR)
        self.expect(samples, "a node failed after 7200 s")

    def test_an_incomplete_run_fails(self) -> None:
        self.expect(Samples([]), "there are no samples")
        self.expect(healthy_run().between(0, HOUR), "the run ends at 3600 of 7200 s")

    def test_a_series_that_is_no_longer_measured_fails(self) -> None:
        samples = healthy_run()
        for row in samples.between(1.7 * HOUR, 2 * HOUR).rows:
            del row["n1_heap_bytes"]
        self.expect(samples, "n1_heap_bytes has too few samples")

    def test_a_run_without_restarts_expiry_or_checkpoints_fails(self) -> None:
        for column, problem in {
            "restarts": "node 3 was restarted too rarely",
            "n1_history_oldest": "the history of node 1 did not expire",
            "n2_checkpoints": "node 2 wrote too few checkpoints",
        }.items():
            samples = healthy_run()
            for row in samples.rows:
                row[column] = 0
            self.expect(samples, problem)

    def test_the_history_must_be_at_its_limit_from_ten_minutes_on(self) -> None:
        for column, value, problem in (
            ("n2_history_bytes", 8 * MIB, "did not reach its limit"),
            ("n2_history_bytes", 17 * MIB, "exceeded its limit"),
            ("n2_history_oldest", 1, "did not expire"),
        ):
            with self.subTest(problem):
                short, long = healthy_run(540), healthy_run(600)
                self.expect(long)
                for row in short.rows + long.rows:
                    row[column] = value
                self.expect(short)
                self.expect(long, f"the history of node 2 {problem}")

    def test_a_short_run_is_checked_only_for_its_workload(self) -> None:
        samples = healthy_run(60)
        self.expect(samples)
        self.assertEqual(judge(samples).growths, [])
        for row in samples.rows:
            row["locks"] = 0
        self.expect(samples, "locks stalled after 0 s")


class SledReportTest(unittest.TestCase):
    def expect(self, samples: Samples, text: str) -> None:
        self.assertIn(text, describe_sled(judge(samples).growths, samples))

    def test_a_lasting_rise_is_reported_with_its_rate(self) -> None:
        samples = run_with(n2_heap_bytes=lambda time: 0.3 * MIB * time / 60)
        self.expect(samples, "still rises: +0.300 MiB a minute")

    def test_a_rise_that_has_ended_or_is_on_another_node_does_not_count(self) -> None:
        samples = run_with(
            n1_heap_bytes=lambda time: 10_000 * time,
            n2_heap_bytes=lambda time: 10_000 * min(time, HOUR),
        )
        self.expect(samples, "has levelled off: +0.000 MiB a minute")

    def test_a_short_or_empty_run_gives_no_answer(self) -> None:
        self.expect(healthy_run(1200), "too few samples")
        self.expect(Samples([]), "too few samples")


class GraphTest(unittest.TestCase):
    def test_all_lines_are_drawn_for_any_duration(self) -> None:
        for seconds in (SAMPLE_SECONDS, 60, 2 * HOUR):
            image = ElementTree.fromstring(draw(healthy_run(seconds)))
            lines = image.findall(".//{*}polyline")
            self.assertEqual(len(lines), 16)
            self.assertTrue(all(line.get("points") for line in lines))


class HeavyVerdictTest(unittest.TestCase):
    def problems(self, seconds: int = 1800, **slopes: float) -> list[str]:
        steady = {
            "memory_bytes": 0,
            "disk_bytes": 0,
            "history_oldest": 1,
            "checkpoints": 1,
        }
        columns = {f"n{node}_{name}": steady[name] for node in NODES for name in steady}
        slopes = {"requests": 1000, **columns, **slopes}
        rows = [
            {
                "seconds": at,
                "planned_seconds": 1800,
                **{name: 100 * MIB + slope * at for name, slope in slopes.items()},
            }
            for at in range(5, seconds + 5, 5)
        ]
        return judge_heavy(Samples(rows), 1000).problems

    def test_steady_run_passes(self) -> None:
        self.assertEqual(self.problems(), [])

    def test_growth_fails(self) -> None:
        self.assertEqual(
            self.problems(n3_memory_bytes=30_000), ["n3_memory_bytes keeps growing"]
        )
        self.assertEqual(
            self.problems(n1_disk_bytes=30_000), ["n1_disk_bytes keeps growing"]
        )

    def test_history_that_does_not_expire_fails(self) -> None:
        self.assertEqual(
            self.problems(n1_history_oldest=0), ["the history of node 1 did not expire"]
        )

    def test_short_or_slow_run_fails(self) -> None:
        self.assertIn("lost its connection", self.problems(seconds=1795)[0])
        self.assertIn("only 900 requests", self.problems(requests=900)[0])
