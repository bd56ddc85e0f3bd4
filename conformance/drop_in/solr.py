"""Solr loads a configuration file of 8 MB, after each thing that could lose it."""

import json
import os
import random
import shutil
import signal
import subprocess
from argparse import Namespace
from contextlib import ExitStack, closing
from http.client import HTTPConnection
from pathlib import Path

from drop_in import scenario
from harness import wire
from harness.deployment import Deployment, solr_directory
from harness.ensemble import SMALL_JVM
from harness.runner import end_process_group
from migration.checks import (
    DEADLINE_SECONDS,
    expect_equal,
    expect_eventually,
    retry,
    super_client,
)

MAX_BUFFER_FLAG = "-Djute.maxbuffer=0xa00000"
SOLR = ("bash", str(solr_directory() / "bin/solr"))
SOLR_PORT = 8983
ZNODE = "/configs/large/synonyms.txt"
COMMENTS = (f"# {random.randbytes(499).hex()}\n" for _ in range(8000))
SYNONYMS = ("".join(COMMENTS) + "question => lastline\n").encode()


def upload_configuration(endpoints: str) -> None:
    conf = Path("conf").resolve()
    shutil.copytree(solr_directory() / "server/solr/configsets/_default/conf", conf)
    (conf / "synonyms.txt").write_bytes(SYNONYMS)
    subprocess.run(
        [*SOLR, "zk", "upconfig", "-n", "large", "-d", str(conf), "-z", endpoints],
        env=os.environ | {"SOLR_TOOL_OPTS": " ".join((MAX_BUFFER_FLAG, *SMALL_JVM))},
        check=True,
    )


def start_solr(stack: ExitStack, endpoints: str) -> None:
    home = Path("solr").resolve()
    home.mkdir()
    variables = {
        **dict.fromkeys(("SOLR_HOME", "SOLR_LOGS_DIR", "SOLR_PID_DIR"), str(home)),
        "SOLR_INCLUDE": "/dev/null",
        "SOLR_HOST": "127.0.0.1",
        "SOLR_OPTS": f"{MAX_BUFFER_FLAG} -Djava.io.tmpdir={home}",
        "SOLR_SECURITY_MANAGER_ENABLED": "false",
        "GC_TUNE": " ".join(SMALL_JVM),
        "ZK_HOST": endpoints,
        "ZK_CLIENT_TIMEOUT": "60000",
    }
    process = subprocess.Popen(
        [*SOLR, "start", "-f", "--force"],
        env=os.environ | variables,
        stdout=stack.enter_context((home / "output.log").open("wb")),
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )
    stack.callback(end_process_group, process)


def request(path: str) -> str:
    """Repeats the request while Solr starts or reconnects."""

    def attempt() -> str | None:
        with closing(HTTPConnection("127.0.0.1", SOLR_PORT, DEADLINE_SECONDS)) as http:
            try:
                http.request("GET", f"/solr/{path}")
            except ConnectionRefusedError:
                return None
            response = http.getresponse()
            text = response.read().decode()
        if response.status != 200:
            print(f"{path}: {response.status} {text!r:.400}")
            return None
        return text

    return expect_eventually(f"Solr answers {path}", attempt, poll_seconds=2)


def expect_stored(address: str) -> None:
    with super_client(address) as client:
        retry(client.sync, ZNODE)
        value, _ = retry(client.get, ZNODE)
    expect_equal(f"{address} has the file", value == SYNONYMS, True)


def expect_loaded(deployment: Deployment, event: str) -> None:
    for node in deployment.zabkeeper.processes or deployment.zookeeper.processes:
        expect_stored(deployment.zabkeeper.address(node))
    reply = json.loads(request("admin/collections?action=RELOAD&name=c"))
    expect_equal(f"Solr reloads ({reply})", "success" in reply, True)
    query = "analysis.fieldtype=text_general&analysis.query=question"
    analysis = request(f"c/analysis/field?{query}")
    expect_equal("Solr applies the file's last line", "lastline" in analysis, True)
    print(f"Solr loads the file after {event}")


def replace_node(deployment: Deployment, node: int) -> None:
    (name,) = (row[0] for row in deployment.members() if f"zk{node}:2888" in row)
    shutil.rmtree(deployment.path(node, "data/zabkeeper"))
    deployment.zabkeeper.start(node)
    address = deployment.zabkeeper.address(node, "request")
    expect_eventually("the new node listens", lambda: wire.is_listening(address))
    other = node % 3 + 1
    deployment.run(
        [other], f"member replace {name} {address} --endpoints zk{other}:5003"
    )
    deployment.zabkeeper.wait_until_serving()


def expect_backup_restores(deployment: Deployment) -> None:
    backup = Path("backup.zkb").resolve()
    deployment.run([1], f"backup {backup} --admin 127.0.0.1:5004")
    ports = {"ElectionAddr": 5001, "MessageAddr": 5002, "RequestAddr": 5003}
    config = {
        "Host": {name: f"127.0.0.1:{port}" for name, port in ports.items()},
        "Peer": [],
        "DataDir": "restored",
        "ZooKeeperAddr": "127.0.0.1:2181",
    }
    Path("restored.json").write_text(json.dumps(config))
    deployment.run([None], f"restore {backup} --config restored.json")
    server = ("server", "--config", "restored.json", "--watch-stdin")
    with subprocess.Popen([*deployment.program, *server], stdin=subprocess.PIPE):
        expect_stored("127.0.0.1:2181")


def main(stack: ExitStack, arguments: Namespace) -> str:
    deployment = Deployment(
        stack, arguments.zabkeeper, arguments.version, java_flags=(MAX_BUFFER_FLAG,)
    )
    deployment.take_over()
    upload_configuration(deployment.endpoints)
    start_solr(stack, deployment.endpoints)
    create = "action=CREATE&name=c&numShards=1&collection.configName=large"
    request(f"admin/collections?{create}")
    expect_loaded(deployment, "its upload")

    leader = scenario.find_leader(deployment)
    deployment.zabkeeper.stop(leader, signal.SIGKILL)
    expect_loaded(deployment, "a killed leader")
    replace_node(deployment, leader)
    expect_loaded(deployment, "a new member")
    expect_backup_restores(deployment)

    deployment.zabkeeper.crash()
    deployment.revert()
    deployment.zookeeper.serve()
    expect_loaded(deployment, "the way back")
    deployment.zookeeper.crash()
    deployment.take_over()
    expect_loaded(deployment, "a takeover")
    return (
        f"a file of {len(SYNONYMS):,} bytes survived a killed leader, a new member, "
        "a backup and a round trip"
    )


if __name__ == "__main__":
    scenario.run(main)
