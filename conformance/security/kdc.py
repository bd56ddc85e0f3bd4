"""MIT's KDC on loopback. Its files are in the working directory."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from harness import wire
from harness.ensemble import SMALL_JVM, START_TIMEOUT_SECONDS
from harness.errors import SetupError
from harness.ports import HOST, reserve_ports

REALM = "MAIN.TEST"
TRUSTED_REALM = "OTHER.TEST"
REALMS = (REALM, TRUSTED_REALM)
SERVICE = f"zookeeper/localhost@{REALM}"
OTHER_SERVICE = f"web/localhost@{REALM}"
ALICE = f"alice@{REALM}"
BOB = f"bob@{REALM}"
FOREIGN_ALICE = f"alice@{TRUSTED_REALM}"
FIRST_HDFS = f"hdfs/one.test@{REALM}"
SECOND_HDFS = f"hdfs/two.test@{REALM}"
SERVER_KEYTAB = Path("server.keytab").absolute()
CLIENT_KEYTAB = Path("clients.keytab").absolute()
JAVA = ("java", "-Xmx200m", *SMALL_JVM, "-Djava.security.krb5.conf=krb5.conf")


def run_tool(*command: str | Path) -> None:
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise SetupError(f"{command[0]} has failed: {result.stdout}{result.stderr}")


def compile_java(name: str, class_path: str) -> None:
    options = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-d", "."]
    run_tool("javac", *options, "-cp", class_path, Path(__file__).with_name(name))


def administer(*arguments: str | Path, realm: str = REALM) -> None:
    run_tool("/usr/sbin/kadmin.local", "-r", realm, *arguments)


def rotate_service_key(key_type: str, keytab: Path) -> None:
    """Also makes the KDC use this type for session keys."""
    administer("ktadd", "-k", keytab, "-e", f"{key_type}:normal", SERVICE)
    administer("setstr", SERVICE, "session_enctypes", key_type)


def jaas_section(name: str, keytab: Path, principal: str) -> str:
    return f"""{name} {{
  com.sun.security.auth.module.Krb5LoginModule required
  useKeyTab=true storeKey=true useTicketCache=false
  keyTab="{keytab}" principal="{principal}";
}};
"""


def configure(endpoint: str) -> None:
    """Points this process and its children away from the system's settings."""
    here = Path.cwd()
    text = f"""[libdefaults]
default_realm = {REALM}
dns_lookup_kdc = false
dns_lookup_realm = false
dns_canonicalize_hostname = false
qualify_shortname = ""
udp_preference_limit = 1
[kdcdefaults]
kdc_listen = {endpoint}
kdc_tcp_listen = {endpoint}
[logging]
default = FILE:{here}/kdc.log
[realms]
"""
    for realm in REALMS:
        text += f"""{realm} = {{
kdc = {endpoint}
database_name = {here}/{realm}
key_stash_file = {here}/{realm}.stash
}}
"""
    Path("krb5.conf").write_text(text)
    os.environ.update(
        KRB5_CONFIG=f"{here}/krb5.conf",
        KRB5_KDC_PROFILE=f"{here}/krb5.conf",
        KRB5RCACHEDIR=str(here),
        KRB5CCNAME=f"FILE:{here}/tickets",
        # Python's clients log in as its first principal.
        KRB5_CLIENT_KTNAME=str(CLIENT_KEYTAB),
    )


def create_realms() -> None:
    trust = f"krbtgt/{REALM}@{TRUSTED_REALM}"
    for realm in REALMS:
        run_tool("/usr/sbin/kdb5_util", "-r", realm, "-P", "test", "create", "-s")
        administer("addprinc", "-pw", "test", trust, realm=realm)
    for keytab, principals in (
        (CLIENT_KEYTAB, [ALICE, BOB, FOREIGN_ALICE, FIRST_HDFS, SECOND_HDFS]),
        (SERVER_KEYTAB, [SERVICE, OTHER_SERVICE]),
    ):
        for principal in principals:
            realm = principal.partition("@")[2]
            administer("addprinc", "-randkey", principal, realm=realm)
            administer("ktadd", "-k", keytab, principal, realm=realm)


@contextmanager
def running() -> Iterator[None]:
    with reserve_ports() as ports:
        endpoint = f"{HOST}:{ports[0]}"
        configure(endpoint)
        create_realms()
        command = ["/usr/sbin/krb5kdc", "-n", "-r", REALM, "-r", TRUSTED_REALM]
        with subprocess.Popen(command) as process:
            try:
                deadline = time.monotonic() + START_TIMEOUT_SECONDS
                while not wire.is_listening(endpoint):
                    if process.poll() is not None or time.monotonic() > deadline:
                        raise SetupError("the KDC does not start; --keep keeps its log")
                    time.sleep(0.05)
                yield
            finally:
                process.kill()
