#!/usr/bin/env python3
"""Runs the manual's procedures in a prepared lab: main.py [SCENARIO...]

docs/internals/deployment-tests.md describes the lab.
"""

import subprocess
import sys
import traceback
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

sys.dont_write_bytecode = True

import chart
import containers
import manifests
import moves
import services
from harness import LAB, LAB_DIR, Shell, delete_namespace

Scenario = Callable[[], None]
# The scenarios of one group run at the same time. Each group names the system that it needs.
GROUPS: list[tuple[str, list[Scenario]]] = [
    ("docker", [containers.docker]),
    ("systemd", [services.systemd]),
    (
        "kubernetes",
        [
            chart.scaling,
            chart.repairs,
            chart.tls,
            chart.empty_dir,
            moves.claims,
            moves.statefulset,
            manifests.manifests_scaling,
            manifests.manifests_repairs,
        ],
    ),
    (
        "kubernetes",
        [
            chart.restore,
            chart.failed_restore,
            chart.wrong_setting,
            chart.unusable_setting,
            chart.lost_majority,
            chart.upgrade_from_previous_release,
            chart.upgrade_adds_no_policy,
            moves.rendered,
        ],
    ),
    ("kubernetes", [chart.drain]),
]
MACHINES = {
    "docker": ["docker"],
    "systemd": ["zk1", "zk2", "zk3"],
    "kubernetes": [f"node{index}" for index in range(1, 6)],
}


def passes(scenario: Scenario) -> bool:
    try:
        scenario()
        delete_namespace()
    except Exception:  # noqa: BLE001
        print(f"{scenario.__name__}: FAILED\n{traceback.format_exc()}", flush=True)
        return False
    return True


def run_group(system: str, scenarios: list[Scenario]) -> bool:
    is_running = (LAB_DIR / "machines" / MACHINES[system][0]).exists()
    if not is_running:
        subprocess.run([LAB, "up", system], stdout=subprocess.DEVNULL, check=True)
    with ThreadPoolExecutor(len(scenarios)) as pool:
        have_passed = all(list(pool.map(passes, scenarios)))
    if system == "kubernetes" and not have_passed:
        print(Shell(system, "hub").run("kubectl get pods --all-namespaces"))
    # The pauses of later scenarios should not depend on these machines.
    if system != "kubernetes" and not is_running:
        for machine in MACHINES[system]:
            subprocess.run([LAB, "off", machine], check=True)
    return have_passed


def main(names: list[str]) -> int:
    known = [scenario.__name__ for _, group in GROUPS for scenario in group]
    if not set(names) <= set(known):
        print(f"choose from {', '.join(known)}", file=sys.stderr)
        return 2
    results = [
        run_group(system, selected)
        for system, group in GROUPS
        if (selected := [it for it in group if it.__name__ in (names or known)])
    ]
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
