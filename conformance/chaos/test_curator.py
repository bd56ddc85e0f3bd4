"""Single faults expose the known bugs of Curator's recipes, and spare correct ones."""

import json
import os
import subprocess
from pathlib import Path

import pytest

from chaos.dev import Dev
from harness.ensemble import SMALL_JVM
from migration.checks import DEADLINE_SECONDS
from recipes.faults import CURATOR_JARS
from security.java_library import LOGGER_JARS

SOURCE = Path(__file__).with_name("CuratorFaults.java")
SOLR = Path(os.environ["SOLR9_DIR"])
JARS = {
    "5.4": [f"/usr/share/java/{name}.jar" for name in CURATOR_JARS],
    "5.9": [
        *map(str, SOLR.glob("**/hadoop-auth/lib/curator-*-5.9.0.jar")),
        *map(str, SOLR.glob("**/WEB-INF/lib/zookeeper-*.jar")),
        *map(str, SOLR.glob("**/WEB-INF/lib/netty-*.jar")),
        *map(str, SOLR.glob("**/WEB-INF/lib/failureaccess-*.jar")),
        *map(str, SOLR.glob("**/WEB-INF/lib/guava-*.jar")),
        *LOGGER_JARS,
    ],
}


@pytest.fixture(scope="module", autouse=True)
def compile_source() -> None:
    for version, jars in JARS.items():
        options = ["-proc:none", "-nowarn", "-cp", ":".join(jars), "-d", version]
        subprocess.run(["javac", *options, str(SOURCE)], check=True)


def run(dev: Dev, version: str, recipe: str, **rule: object) -> str:
    classpath = ":".join([version, *JARS[version]])
    command = ["java", "-Xmx128m", *SMALL_JVM, "-cp", classpath, SOURCE.stem]
    command += [dev.endpoints, dev.control_url, json.dumps(rule), recipe]
    output = subprocess.check_output(command, text=True, timeout=DEADLINE_SECONDS)
    assert dev.fired("fault", "op") == [(rule["fault"], rule.get("op"))]
    return output.strip()


@pytest.mark.parametrize("version", JARS)
def test_a_lost_reply_makes_the_counter_add_twice(dev: Dev, version: str) -> None:
    assert run(dev, version, "counter", fault="lose-reply", op="set") == "value: 2"


def test_a_lost_reply_lets_one_member_pass_a_barrier_of_three(dev: Dev) -> None:
    result = run(dev, "5.9", "barrier", fault="lose-reply", op="list")
    assert result == "passed without the fault: false, with it: true"


def test_a_pause_gives_the_old_leader_latch_two_leaders(dev: Dev) -> None:
    assert run(dev, "5.4", "latch", fault="pause", ms=13_000) == "leaders: 2"


def test_the_new_leader_latch_survives_a_pause(dev: Dev) -> None:
    assert run(dev, "5.9", "latch", fault="pause", ms=13_000) == "leaders: 1"


@pytest.mark.parametrize("op", ["create", "list", "delete"])
@pytest.mark.parametrize("fault", ["lose-request", "lose-reply"])
def test_the_mutex_survives_a_loss(dev: Dev, fault: str, op: str) -> None:
    result = run(dev, "5.9", "mutex", fault=fault, op=op)
    assert result == "acquired while held: false, afterwards: true, nodes left: 0"
