"""Apache's Java client as a `Library`. One JVM runs all clients of a version."""

import os
import subprocess
from pathlib import Path

from harness.credentials import write_key_store
from harness.ensemble import CIPHER_SUITES, SMALL_JVM, ZOOKEEPER_JARS
from harness.errors import SetupError
from security.client import (
    SESSION_TIMEOUT_SECONDS,
    Client,
    Entry,
    Library,
    Login,
    Options,
    RequestError,
    Session,
    Tls,
)

SOURCE = Path(__file__).with_name("ClientDriver.java")
LOGGER_JARS = ("/usr/share/java/slf4j-api.jar", "/usr/share/java/slf4j-simple.jar")


def tls_properties(tls: Tls) -> dict[str, str]:
    properties = {
        "client.secure": "true",
        "clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
        "ssl.trustStore.location": str(tls.ca),
        "ssl.trustStore.type": "PEM",
    }
    if tls.certificate:
        store = Path(f"{tls.certificate.stem}.pem").absolute()
        write_key_store(tls.certificate, store)
        properties["ssl.keyStore.location"] = str(store)
    if tls.version:
        properties["ssl.protocol"] = f"TLSv{tls.version}"
        properties["ssl.enabledProtocols"] = f"TLSv{tls.version}"
        properties["ssl.ciphersuites"] = ",".join(CIPHER_SUITES)
    return properties


class Java(Library):
    def __init__(self, version: str, jars: tuple[str, ...]) -> None:
        self.name = f"Java {version}"
        command = ["java", "-Xmx200m", *SMALL_JVM, "-cp", ":".join([".", *jars])]
        with open(f"java-{version}.log", "w") as log:
            # The JVM ends when its input does.
            self.process = subprocess.Popen(
                [*command, SOURCE.stem],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=log,
                encoding="utf-8",
            )

    def call(self, *fields: object) -> list[str]:
        """ClientDriver.java describes the commands."""
        assert self.process.stdin and self.process.stdout
        print(*fields, sep="\t", file=self.process.stdin, flush=True)
        line = self.process.stdout.readline()
        if not line:
            raise SetupError(f"{self.name} has exited; --keep keeps its log")
        code, *results = line.removesuffix("\n").split("\t")
        if code != "0":
            raise RequestError(int(code))
        return results

    def connect(self, options: Options) -> Client:
        properties = tls_properties(options.tls) if options.tls else {}
        if options.login:
            # From 3.9.4 on, the default forbids DIGEST-MD5.
            properties["fips-mode"] = "false"
        login = options.login or Login("", "")
        session = options.session or Session(0, bytes(16))
        [number] = self.call(
            *("connect", options.endpoint, SESSION_TIMEOUT_SECONDS * 1000),
            *(session.id, session.password.hex(), login.user, login.password),
            *(f"zookeeper.{name}={value}" for name, value in properties.items()),
        )
        return JavaConnection(self, number)


class JavaConnection(Client):
    def __init__(self, java: Java, number: str) -> None:
        self.java = java
        self.number = number

    def call(self, command: str, *arguments: object) -> list[str]:
        return self.java.call(command, self.number, *arguments)

    def who_am_i(self) -> list[str]:
        return self.call("whoAmI")

    def create(self, path: str, acl: list[Entry], is_ephemeral: bool = False) -> None:
        mode = "EPHEMERAL" if is_ephemeral else "PERSISTENT"
        entries = (f"{it.permissions}:{it.scheme}:{it.id}" for it in acl)
        self.call("create", path, mode, *entries)

    def get(self, path: str) -> str:
        return self.call("get", path)[0]

    def get_acl(self, path: str) -> list[Entry]:
        entries = (entry.split(":", 2) for entry in self.call("getAcl", path))
        return [Entry(scheme, name, int(bits)) for bits, scheme, name in entries]

    def add_digest(self, credentials: str) -> None:
        self.call("addDigest", credentials)

    def session(self) -> Session:
        session_id, password = self.call("session")
        return Session(int(session_id), bytes.fromhex(password))

    def close(self) -> None:
        self.call("close")


def solr_directory() -> Path:
    return Path(os.environ["SOLR9_DIR"], "env/libexec/apache-solr")


def solr_jars() -> tuple[str, ...]:
    return (f"{solr_directory()}/server/solr-webapp/webapp/WEB-INF/lib/*", *LOGGER_JARS)


def start_java_libraries() -> list[Java]:
    """Debian's client, and the newer one that comes with Solr."""
    options = ["-J-XX:TieredStopAtLevel=1", "-proc:none", "-nowarn", "-d", "."]
    compiler = ["javac", *options, "-cp", ":".join(ZOOKEEPER_JARS), str(SOURCE)]
    if subprocess.run(compiler, check=False).returncode != 0:
        raise SetupError(f"cannot compile {SOURCE}")
    return [Java("3.8", ZOOKEEPER_JARS), Java("3.9", solr_jars())]
