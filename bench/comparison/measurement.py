"""Measures one running ensemble with one number of keys."""

import time
from dataclasses import dataclass, replace

from ensemble import LOOPBACK, NODES, Ensemble, Host, Trouble, tell

from . import machine, servers, zones
from .catalog import (
    FIXED_RATE_LOAD,
    HTTP,
    IDLE_LOAD,
    LOADS,
    NATIVE,
    PIPELINED_LOAD,
    PROTOCOLS,
    ZOOKEEPER_PORT,
    ZOOKEEPERS,
    Load,
)
from .event_loop import EventLoopMeter
from .generator import Generator, Timing, percentiles
from .results import Record, Recorder

FAILOVER_WRITES = LOADS["write-16"]
MAX_FAILOVERS = 5
# After this time, a system gets only the minimum, because ZooKeeper restarts slowly.
FAILOVER_BUDGET_SECONDS = 20
MIN_FAILOVERS = 3
# A round of the warm-up runs each kind of load, and then pipelined writes, because they
# execute the code that all writes share most often.
WARMUP_PER_KIND = Timing(0, 1)
PIPELINED_WARMUP = Timing(0, 3)
# ZooKeeper keeps its last 500 transactions in memory. These writes replace the large
# transactions that have created the keys.
SMALL_WRITES = LOADS["write-16"]
MIN_SMALL_WRITES = 500


@dataclass(frozen=True)
class Plan:
    generator_program: str
    loads: list[str]
    runs: int
    timing: Timing
    value_bytes: int
    java_warmup_rounds: int
    # The longest wait for idle nodes before a load.
    max_quiet_seconds: float
    kills_leaders: bool
    # 0 omits the load at a fixed rate.
    fixed_rate_seconds: float
    hosts: list[Host]
    has_default_heap: bool
    # The role of the node with a slow disk.
    slow_disk: str | None
    # The size of all large values together.
    large_data_bytes: int
    # Further settings of Zabkeeper.
    settings: Record


@dataclass
class EnsembleMeasurement:
    plan: Plan
    recorder: Recorder
    ensemble: Ensemble
    # The ports of the ensemble that are measured.
    systems: list[str]
    keys: int
    # None until the first measurement, so that filling and warming up are fast.
    slow_node: int | None = None

    def run(self) -> None:
        self.fill()
        if self.systems[0] in ZOOKEEPERS:
            self.warm_up_java(self.systems[0])
        if IDLE_LOAD in self.plan.loads:
            self.measure_idle_sessions()
        for _ in range(self.plan.runs):
            for name in self.plan.loads:
                if name != IDLE_LOAD:
                    self.measure_load(name)
        for system in self.systems if self.plan.fixed_rate_seconds else []:
            if PROTOCOLS[system] == "zookeeper":
                with self.recorder.step(self.label(system, "fixed rate")):
                    self.measure_fixed_rate(system)
        if self.plan.kills_leaders:
            for system in filter(FAILOVER_WRITES.is_available, self.systems):
                with self.recorder.step(self.label(system, "leader killed")):
                    self.measure_failovers(system)

    def fill(self) -> None:
        if self.plan.hosts != LOOPBACK:
            zones.check_disks(self.ensemble.pids())
        system = NATIVE if self.systems == [HTTP] else self.systems[0]
        memory: Record = {"system": self.ensemble.name, "keys": self.keys}
        with self.recorder.step(self.label(system, "memory without keys")):
            memory["empty"] = servers.memory_per_node(self.ensemble)
        started_at = time.monotonic()
        self.generator(system).fill()
        tell(f"{self.label(system, 'filled')} in {time.monotonic() - started_at:.1f} s")
        with self.recorder.step(self.label(system, "memory")):
            self.write_small_transactions(system)
            servers.wait_until_quiet(self.ensemble, 3 * self.plan.max_quiet_seconds)
            memory["filled"] = servers.memory_per_node(self.ensemble)
            if "empty" in memory:
                self.recorder.results.memory.append(memory)

    def write_small_transactions(self, system: str) -> None:
        write_count = 0
        while write_count < MIN_SMALL_WRITES:
            output = self.run_load(system, SMALL_WRITES, Timing(0, 0.5))
            if any(output["errors"].values()):
                raise Trouble(f"writes failed: {output['errors']}")
            write_count += max(output["ops"], SMALL_WRITES.connections)

    def warm_up_java(self, system: str) -> None:
        selected = [LOADS[name] for name in self.plan.loads if name != IDLE_LOAD]
        # Large values run the same code as small ones. All nodes must warm up.
        one_per_kind = {
            load.kind: replace(
                load, uses_one_node=False, connections=max(load.connections, NODES)
            )
            for load in selected
            if load.value_bytes is None and load != LOADS["pipeline-write"]
        }
        for number in range(1, self.plan.java_warmup_rounds + 1):
            label = self.label(system, f"warm-up {number}")
            tell(label)
            with self.recorder.step(label):
                for load in one_per_kind.values():
                    if load.is_available(system):
                        self.run_load(system, load, WARMUP_PER_KIND)
                self.run_load(system, LOADS[PIPELINED_LOAD], PIPELINED_WARMUP)

    def measure_load(self, name: str) -> None:
        for system in filter(LOADS[name].is_available, self.systems):
            label = self.label(system, name)
            with self.recorder.step(label):
                self.prepare()
                cpu_before = servers.cpu_seconds(self.ensemble)
                compiler_before = servers.compiler_cpu_seconds(self.ensemble)
                event_loops = EventLoopMeter(self.ensemble.pids())
                output = self.run_load(system, LOADS[name], self.plan.timing)
                run = self.summarize(system, name, output)
                if "disk_bytes" in output:
                    run["disk_bytes_per_op"] = (
                        output["disk_bytes"] / NODES / output["ops"]
                    )
                if system in (ZOOKEEPER_PORT, NATIVE):
                    run["event_loop_cpu_per_op"] = event_loops.micros_per_op(output)
                if system in ZOOKEEPERS:
                    cpu = servers.cpu_seconds(self.ensemble) - cpu_before
                    compiler = (
                        servers.compiler_cpu_seconds(self.ensemble) - compiler_before
                    )
                    run["compiler_cpu_share"] = max(compiler, 0) / cpu
                    # A server that has run for hours no longer compiles.
                    run["nodes_cpu_per_op"] *= 1 - run["compiler_cpu_share"]
                self.recorder.results.runs.append(run)
                tell(f"{label}: {run['per_second']:,.0f}/s, p50 {run['p50']:,} µs")

    def measure_idle_sessions(self) -> None:
        load = LOADS[IDLE_LOAD]
        # CPU time is counted in steps of 10 ms, and idle nodes need little of it.
        timing = Timing(self.plan.timing.warmup_seconds, 1.5 * self.plan.timing.seconds)
        before = None
        for system in filter(load.is_available, self.systems):
            label = self.label(system, IDLE_LOAD)
            with self.recorder.step(label):
                self.prepare()
                # The second port reuses the memory of the first, so both share a baseline.
                before = before or servers.memory_per_node(self.ensemble)
                pids = self.ensemble.pids()
                with self.generator(system).idle_sessions(load, timing, pids) as output:
                    record = self.summarize(system, IDLE_LOAD, output)
                    record["before"] = before
                    record["after"] = servers.memory_per_node(self.ensemble)
                cpu_micros = sum(node["cpu_micros"] for node in output["nodes"])
                record["cpu_share"] = cpu_micros / output["micros"]
                self.recorder.results.idle.append(record)
                tell(f"{label}: {100 * record['cpu_share']:.1f} % of a core")

    def measure_fixed_rate(self, system: str) -> None:
        self.prepare()
        timing = Timing(warmup_seconds=2, seconds=self.plan.fixed_rate_seconds)
        stolen_before = machine.stolen_seconds()
        output = self.run_load(system, FIXED_RATE_LOAD, timing)
        record = self.summarize(system, "fixed rate", output)
        record["max"] = output["latency"]["all"]["max"]
        record["stolen_seconds"] = machine.stolen_seconds() - stolen_before
        self.recorder.results.fixed_rate.append(record)

    def measure_failovers(self, system: str) -> None:
        self.prepare()
        deadline = time.monotonic() + FAILOVER_BUDGET_SECONDS
        for number in range(MAX_FAILOVERS):
            if number >= MIN_FAILOVERS and time.monotonic() > deadline:
                break
            leader = self.ensemble.wait_for_all()
            servers.wait_until_quiet(self.ensemble, self.plan.max_quiet_seconds)
            # Kill the leaders at different times between two heartbeats.
            calm_seconds = 0.5 + 0.137 * number
            pid = self.ensemble.pids()[leader]
            pause = self.generator(system).kill_leader(pid, calm_seconds)
            record = {"system": system, "keys": self.keys, "next_write": pause}
            self.recorder.results.failovers.append(record)
            tell(f"{self.label(system, 'leader killed')}: {pause / 1e3:,.0f} ms")
            self.ensemble.restart(leader)

    def prepare(self) -> None:
        for log in servers.restart_ended_nodes(self.ensemble):
            label = self.label(self.systems[0], "a node ended")
            self.recorder.add_failure(f"{label}:\n{log}")
        servers.wait_until_quiet(self.ensemble, self.plan.max_quiet_seconds)
        if self.plan.slow_disk:
            self.slow_node = self.node_with_role(self.plan.slow_disk)
            zones.set_slow_disk(self.ensemble, self.slow_node)

    def node_with_role(self, role: str) -> int:
        leader = self.ensemble.wait_for_all()
        return {"leader": leader, "follower": 1 if leader == 0 else 0}[role]

    def run_load(self, system: str, load: Load, timing: Timing) -> Record:
        generator = self.generator(system)
        slow_role = None if self.slow_node is None else self.plan.slow_disk
        # A single connection would otherwise go to the first node, whatever its role.
        if load.uses_one_node or load.connections == 1:
            follower = self.node_with_role("follower")
            generator = replace(generator, nodes=[generator.nodes[follower]])
        output = generator.measure(load, timing, self.ensemble.pids())
        if slow_role and self.node_with_role(slow_role) != self.slow_node:
            raise Trouble("the leader changed during the load with a slow disk")
        return output

    def summarize(self, system: str, name: str, output: Record) -> Record:
        """The figures of a run. Failed requests are also recorded as a failure."""
        errors = {kind: count for kind, count in output["errors"].items() if count}
        if output["broken_connections"]:
            errors["broken connections"] = output["broken_connections"]
        counts = ", ".join(f"{count} {kind}" for kind, count in errors.items())
        if output["ops"] == 0:
            raise Trouble(f"no request succeeded in time ({counts or 'no errors'})")
        if errors:
            self.recorder.add_failure(f"{self.label(system, name)}: {counts}")
        return {
            "system": system,
            "keys": self.keys,
            "load": name,
            "per_second": output["per_second"],
            **percentiles(output),
            "nodes_cpu_per_op": output["nodes_cpu_per_op"],
            "generator_cpu_per_op": output["generator_cpu_per_op"],
            "errors": sum(errors.values()),
            "rss": sum(node["rss"] for node in output["nodes"]),
        }

    def generator(self, system: str) -> Generator:
        return Generator(
            program=self.plan.generator_program,
            protocol=PROTOCOLS[system],
            nodes=servers.client_addresses(self.ensemble, system),
            keys=self.keys,
            value_bytes=self.plan.value_bytes,
            large_data_bytes=self.plan.large_data_bytes,
        )

    def label(self, system: str, step: str) -> str:
        return f"{system}, {self.keys:,} keys, {step}"
