"""Runs `convert` and `compare` against ZooKeepers that accept only TLS and require a login."""

import shlex
import signal
import subprocess
import sys
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from harness import wire
from harness.credentials import SASL_PASSWORDS, NodeSecurity
from harness.ensemble import CIPHER_SUITES, ZooKeeper
from harness.errors import SetupError
from harness.ports import HOST, reserve_ports
from migration.checks import Difference, expect_equal, expect_eventually

PASSWORD = "changeit"
KEYTOOL = f"keytool -J-XX:TieredStopAtLevel=1 -storepass {PASSWORD}"
# The commands of ZooKeeper's guide, and the conversion that the manual shows.
SELF_SIGNED = f"""
for name in server client; do
    {KEYTOOL} -genkeypair -alias $name $key -dname cn=$name.example -keystore $name.p12
    {KEYTOOL} -exportcert -alias $name -keystore $name.p12 -file $name.cer -rfc
    {KEYTOOL} -importcert -noprompt -alias $name -file $name.cer -keystore trust.p12
done
{KEYTOOL} -list -rfc -keystore trust.p12 > ca.pem
openssl pkcs12 -nodes -in client.p12 -passin pass:{PASSWORD} -out client.pem
"""
VERSION_1 = f"""
openssl req -x509 -newkey rsa:2048 -noenc -keyout ca.key -out ca.pem -subj /CN=ca
for name in server client; do
    openssl req -newkey rsa:2048 -noenc -keyout $name.pem -subj /CN=$name.example |
        openssl x509 -req -CA ca.pem -CAkey ca.key >> $name.pem
    openssl x509 -in $name.pem -text | grep 'Version: 1 '
done
openssl pkcs12 -export -in server.pem -passout pass:{PASSWORD} -out server.p12
{KEYTOOL} -importcert -noprompt -file ca.pem -keystore trust.p12
"""
OTHER_CA = """
openssl req -x509 -newkey rsa:2048 -noenc -keyout other.key -out other.pem -subj /CN=ca
"""
SASL_REQUIRED = {"sessionRequireClientSASLAuth": "true"}
DIGEST_REQUIRED = {"enforce.auth.enabled": "true", "enforce.auth.schemes": "digest"}
TLS_13 = {
    "ssl.protocol": "TLSv1.3",
    "ssl.enabledProtocols": "TLSv1.3",
    "ssl.ciphersuites": CIPHER_SUITES[0],
}
TLS_OPTIONS = (
    "--tls-ca {ca} --tls-server-name {name} --tls-cert client.pem --tls-key client.pem"
)


@dataclass(frozen=True)
class Case:
    name: str
    script: str
    settings: dict[str, str]
    login_option: str


CASES = (
    Case(
        "keytool-rsa",
        f"key='-keyalg RSA -keysize 2048'{SELF_SIGNED}",
        SASL_REQUIRED,
        "--sasl-file",
    ),
    Case(
        "keytool-ec",
        f"key='-keyalg EC'{SELF_SIGNED}",
        DIGEST_REQUIRED | TLS_13,
        "--digest-file",
    ),
    Case("version-1", VERSION_1, DIGEST_REQUIRED, "--digest-file"),
    Case("version-1-tls-1.3", VERSION_1, SASL_REQUIRED | TLS_13, "--sasl-file"),
)


class Secured(ZooKeeper):
    def __init__(self, case: Case, ports: range) -> None:
        super().__init__(Path(case.name).resolve(), ports, 1)
        self.case = case
        self.security[1] = NodeSecurity(has_sasl_users=True)

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            command,
            cwd=self.node_directory(1),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            check=False,
        )

    def configure(self, node: int) -> None:
        super().configure(node)
        result = self.run("bash", "-ec", self.case.script + OTHER_CA)
        if result.returncode != 0:
            raise SetupError(f"cannot create the certificates:\n{result.stdout}")
        directory = self.node_directory(node)
        (directory / "login").write_text(f"alice:{SASL_PASSWORDS['alice']}\n")
        config = directory / "zoo.cfg"
        lines = config.read_text().splitlines(keepends=True)
        config.write_text(
            "".join(it for it in lines if not it.startswith("clientPort"))
        )

    def configure_tls(self, node: int) -> dict[str, object]:
        return {
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "secureClientPortAddress": HOST,
            "secureClientPort": self.port(node, "tls"),
            "ssl.keyStore.location": "server.p12",
            "ssl.keyStore.password": PASSWORD,
            "ssl.trustStore.location": "trust.p12",
            "ssl.trustStore.password": PASSWORD,
            **self.case.settings,
        }

    def wait_until_serving(self) -> None:
        address = self.address(1, "tls")
        expect_eventually(f"{address} listens", lambda: wire.is_listening(address))


def check(program: str, server: Secured) -> None:
    address = server.address(1, "tls")
    compare = f"compare {address} {address}"
    login = f"{server.case.login_option} login"

    def run(command: str, ca: str = "ca.pem", name: str = "server.example") -> int:
        options = TLS_OPTIONS.format(ca=ca, name=name)
        result = server.run(program, "zookeeper", *shlex.split(f"{command} {options}"))
        print(f"{server.case.name}: {command}\n{result.stdout}", end="")
        return result.returncode

    # The port opens before the server has loaded its data.
    expect_eventually("compare connects", lambda: run(f"{compare} {login}") != 3)
    expect_equal("compare", run(f"{compare} {login}"), 0)
    expect_equal("convert", run(f"convert {address} copy.zkb {login}"), 0)
    expect_equal("another CA", run(f"{compare} {login}", ca="other.pem"), 5)
    expect_equal("another name", run(f"{compare} {login}", name="other.example"), 5)
    expect_equal("it fails without a login", run(compare) != 0, True)


def main(program: str) -> int:
    # Unwinds the stack, which ends the servers.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(2))
    for case in CASES:
        with ExitStack() as stack:
            server = Secured(case, stack.enter_context(reserve_ports()))
            stack.callback(server.kill_all)
            try:
                server.start_all()
                check(program, server)
            except (Difference, SetupError) as error:
                print(f"{error}\n{case.name} failed")
                return 1 if isinstance(error, Difference) else 2
    print(f"{len(CASES)} secured servers were read")
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
