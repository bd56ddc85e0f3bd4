"""Hadoop's ActiveStandbyElector with Kerberos and sasl ACLs: `MODULE ZABKEEPER`."""

import signal
import subprocess
import sys
import time
from pathlib import Path

from wire import Op, Request

from harness.ensemble import Zabkeeper
from harness.errors import SetupError
from harness.ports import reserve_ports
from security import kdc
from security.checks import RETRY_SECONDS, assert_equal, passes
from security.client import Code
from security.digest_md5 import SaslSession
from security.java_library import solr_directory, solr_jars

CLASS_PATH = ":".join(
    [".", *solr_jars(), f"{solr_directory()}/modules/hadoop-auth/lib/*"]
)
LOCK = "/hadoop-ha/test/ActiveStandbyElectorLock"
EVENT_TIMEOUT_SECONDS = 180


class Nodes(Zabkeeper):
    def configure_security(self, node: int) -> dict[str, object]:
        keys = {"Keytab": str(kdc.SERVER_KEYTAB), "Principal": kdc.SERVICE}
        return {"Kerberos": {**keys, "RemoveHost": True, "RemoveRealm": True}}


class Elector:
    def __init__(self, name: str, principal: str, endpoints: str) -> None:
        self.output = Path(f"{name}.events")
        jaas = Path(f"{name}.jaas")
        jaas.write_text(kdc.jaas_section("Client", kdc.CLIENT_KEYTAB, principal))
        command = [
            *kdc.JAVA,
            f"-Djava.security.auth.login.config={jaas}",
            f"-Dzookeeper.server.principal={kdc.SERVICE}",
            *("-cp", CLASS_PATH, "HadoopElector", endpoints, name),
        ]
        with self.output.open("w") as output, open(f"{name}.log", "w") as log:
            # The JVM ends when its input does.
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=output, stderr=log
            )

    def events(self) -> list[str]:
        return self.output.read_text().splitlines()

    def wait_for(self, *latest: str) -> None:
        deadline = time.monotonic() + EVENT_TIMEOUT_SECONDS
        while tuple(self.events()[-len(latest) :]) != latest:
            is_waiting = self.process.poll() is None and time.monotonic() < deadline
            assert is_waiting, f"{self.output}: expected {latest}, got {self.events()}"
            time.sleep(RETRY_SECONDS)


def standby_takes_over_only_from_a_dead_elector(nodes: Nodes) -> None:
    first = Elector("first", kdc.FIRST_HDFS, nodes.endpoints())
    first.wait_for("active")
    second = Elector("second", kdc.SECOND_HDFS, nodes.endpoints())
    second.wait_for("standby")
    reply = SaslSession(nodes.address(1)).call(Request(Op.GET_DATA, LOCK))
    assert_equal(reply.error, Code.NO_AUTH)

    # This kills the leader at least once, and makes both electors log in again.
    for node in nodes.nodes:
        nodes.stop(node, signal.SIGKILL)
        nodes.start(node)
        nodes.wait_until_serving()
    first.wait_for("neutral", "active")
    second.wait_for("neutral", "standby")
    assert_equal(set(second.events()), {"neutral", "standby"})

    first.process.kill()
    second.wait_for("fence first", "active")
    assert_equal(nodes.failures, [])


def main() -> int:
    try:
        kdc.compile_java("HadoopElector.java", CLASS_PATH)
        with kdc.running(), reserve_ports() as ports:
            nodes = Nodes(Path.cwd(), ports, 3, Path(sys.argv[1]))
            try:
                nodes.start_all()
                check = standby_takes_over_only_from_a_dead_elector
                return 0 if passes("Hadoop", check, nodes) else 1
            finally:
                nodes.kill_all()
    except SetupError as error:
        print(error)
        return 2


if __name__ == "__main__":
    sys.exit(main())
