"""Compares the outcomes of a class with classes.tsv and expected.tsv."""

from collections import Counter
from dataclasses import dataclass, field
from pathlib import Path


def rows(path: Path) -> list[list[str]]:
    lines = path.read_text().splitlines()
    return [line.split("\t") for line in lines if not line.startswith("#")]


@dataclass(frozen=True)
class JavaClass:
    # Without "org.apache.".
    name: str
    tests: int
    seconds: int
    # For each test that does not simply pass.
    expected: dict[str, str]
    # A regular expression for methods.
    left_out: str = ""

    @property
    def project(self) -> str:
        return self.name.partition(".")[0]


def listed_classes() -> list[JavaClass]:
    folder = Path(__file__).parent
    classes = {
        name: JavaClass(name, int(tests), int(seconds), {}, *left_out)
        for name, tests, seconds, *left_out in rows(folder / "classes.tsv")
    }
    for name, test, outcome, *_cause in rows(folder / "expected.tsv"):
        classes[name].expected[test] = outcome
    return list(classes.values())


@dataclass
class ClassRun:
    java_class: JavaClass
    outcomes: dict[str, str] = field(default_factory=dict)
    reasons: dict[str, str] = field(default_factory=dict)
    # What went wrong with the JVM or with a server.
    crashes: list[str] = field(default_factory=list)
    repeats: int = 0

    def racy_failures(self) -> list[str]:
        return [
            test
            for test, outcome in self.outcomes.items()
            if outcome == "failed" and self.java_class.expected.get(test) == "racy"
        ]

    def differences(self, on_zookeeper: bool) -> list[str]:
        differences = list(self.crashes)
        found = {test: it for test, it in self.outcomes.items() if it != "left-out"}
        if len(found) != self.java_class.tests:
            differences.append(f"{len(found)} tests instead of {self.java_class.tests}")
        meanings = {
            "racy": ["passed"],
            "varies": ["passed", "failed"],
            "both-fail": ["failed"],
            "failed": ["passed"] if on_zookeeper else ["failed"],
            # A client that an earlier test has left open can look like a use of the server.
            "no-server": ["no-server", "passed"],
            "setup-fails": ["no-server", "passed"] if on_zookeeper else ["failed"],
        }
        for test in found | self.java_class.expected:
            listed = self.java_class.expected.get(test, "passed")
            accepted = meanings.get(listed, [listed])
            expected, outcome = accepted[0], found.get(test, "missing")
            # Some of these tests need no Java client, such as those of HTTPS.
            if on_zookeeper and (listed, outcome) == ("failed", "no-server"):
                continue
            if outcome not in accepted:
                reason = self.reasons.get(test, "")
                differences.append(f"{test}: {outcome} instead of {expected}. {reason}")
        return differences

    def counts(self) -> Counter[str]:
        """The lists decide what is applicable, so a crash cannot improve the ratio."""
        expected = self.java_class.expected
        applicable = ("failed", "racy", "varies")
        others = {test for test, kind in expected.items() if kind not in applicable}
        passed = {test for test, it in self.outcomes.items() if it == "passed"}
        counts = Counter(expected[test] for test in others)
        counts["no-server"] += counts["setup-fails"]
        counts["applicable"] = self.java_class.tests - len(others)
        counts["passed"] = len(passed - others)
        counts["left-out"] = list(self.outcomes.values()).count("left-out")
        counts["repeats"] = self.repeats
        return counts


def summary(runs: list[ClassRun]) -> str:
    def total(prefix: str) -> Counter[str]:
        selected = (run for run in runs if run.java_class.name.startswith(prefix))
        return sum((run.counts() for run in selected), Counter[str]())

    def ratio(prefix: str) -> str:
        return "{passed} of {applicable}".format_map(total(prefix))

    counts = total("")
    return (
        f"passed {ratio('')} (ZooKeeper {ratio('zookeeper')}, Curator "
        f"{ratio('curator')}, its recipes {ratio('curator.framework.recipes')}); "
        f"not applicable: {counts['both-fail']} fail on ZooKeeper too, "
        f"{counts['no-server']} use no server; not run: {counts['disabled']} disabled, "
        f"{counts['left-out']} left out; {counts['repeats']} repeats of racy tests"
    )
