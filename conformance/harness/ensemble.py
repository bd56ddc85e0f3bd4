"""Runs Zabkeeper or ZooKeeper on loopback. Nodes are numbered from 1."""

import json
import signal
import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path

from harness import wire
from harness.credentials import (
    SASL_PASSWORDS,
    Authority,
    NodeSecurity,
    key_of,
    write_key_store,
)
from harness.errors import SetupError
from harness.ports import HOST

# The digest of super:test, with which the suites log in as the super user.
SUPER_DIGEST = "super:D/InIHSb7yEEbrWz8b9l71RjZJU="
MIN_SESSION_MILLIS = 1_000
MAX_SESSION_MILLIS = 60_000
LOG_EXCERPT_CHARS = 2000
START_TIMEOUT_SECONDS = 120
STOP_TIMEOUT_SECONDS = 30
PORT_NAMES = ("zookeeper", "message", "election", "request", "tls")
SMALL_JVM = (
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-XX:-UsePerfData",
    "-Djava.net.preferIPv4Stack=true",
)
SASL_PROVIDER = "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"
DIGEST_LOGIN_MODULE = "org.apache.zookeeper.server.auth.DigestLoginModule"
# The manifest of Debian's zookeeper.jar names only a part of Netty, which TLS needs.
ZOOKEEPER_JARS = tuple(
    f"/usr/share/java/{name}.jar"
    for name in (
        "zookeeper",
        "slf4j-simple",
        "netty-codec",
        "netty-resolver",
        "netty-transport-native-unix-common",
    )
)
# The defaults of ZooKeeper 3.8.0 have none for TLS 1.3.
CIPHER_SUITES = (
    "TLS_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
)


class Ensemble(ABC):
    def __init__(self, directory: Path, ports: range, size: int) -> None:
        self.directory = directory
        self.ports = ports
        self.nodes = range(1, size + 1)
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        # Nodes that ended by themselves, or did not stop when asked.
        self.failures: list[str] = []
        self.security = dict.fromkeys(self.nodes, NodeSecurity())
        self.authority = Authority(directory / "authority")

    @abstractmethod
    def configure(self, node: int) -> None:
        """Writes the node's configuration into its directory."""

    @abstractmethod
    def command(self) -> list[str]:
        """The command that runs a node in its directory."""

    def node_directory(self, node: int) -> Path:
        return self.directory / f"node-{node}"

    def port(self, node: int, name: str) -> int:
        return self.ports[(node - 1) * len(PORT_NAMES) + PORT_NAMES.index(name)]

    def address(self, node: int, name: str = "zookeeper") -> str:
        return f"{HOST}:{self.port(node, name)}"

    def endpoints(self, name: str = "zookeeper") -> str:
        return ",".join(self.address(node, name) for node in self.nodes)

    def has_tls(self) -> bool:
        return any(security.client_auth for security in self.security.values())

    def issue_certificate(self, node: int) -> Path:
        name = f"node-{node}"
        key_type = self.security[node].key_type
        return self.authority.issue(name, f"/CN={name}", "server", key_type)

    def start_all(self) -> None:
        if self.has_tls():
            self.authority.create()
        for node in self.nodes:
            self.node_directory(node).mkdir(parents=True)
            self.configure(node)
            self.start(node)
        self.wait_until_serving()

    def start(self, node: int) -> None:
        if node in self.processes:
            return
        directory = self.node_directory(node)
        with open(directory / "server.log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                self.command(),
                cwd=directory,
                stdin=subprocess.PIPE,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

    def wait_until_serving(self) -> None:
        """Waits until all running nodes serve clients, if they are a quorum."""
        if 2 * len(self.processes) <= len(self.nodes):
            return
        deadline = time.monotonic() + START_TIMEOUT_SECONDS
        for node, process in list(self.processes.items()):
            while not wire.has_started(self.address(node)):
                if process.poll() is not None:
                    log = self.node_directory(node) / "server.log"
                    ending = log.read_text(errors="replace")[-LOG_EXCERPT_CHARS:]
                    raise SetupError(
                        f"node {node} exited with {process.returncode}; {log}:\n{ending}"
                    )
                if time.monotonic() > deadline:
                    raise SetupError(f"node {node} does not serve clients")
                time.sleep(0.1)

    def send_signal(self, node: int, number: signal.Signals) -> None:
        self.processes[node].send_signal(number)

    def stop(self, node: int, number: signal.Signals = signal.SIGTERM) -> None:
        process = self.processes.pop(node, None)
        if process is None:
            return
        if process.poll() is not None:
            self.failures.append(f"node {node} exited with {process.returncode}")
        process.send_signal(number)
        try:
            process.wait(STOP_TIMEOUT_SECONDS)
        except subprocess.TimeoutExpired:
            self.failures.append(f"node {node} ignored {number.name}")
            process.kill()
        process.communicate()

    def stop_together(self, number: signal.Signals) -> None:
        """Leaves the last nodes no time to elect a leader."""
        processes = list(self.processes.values())
        for process in processes:
            process.send_signal(number)
        for process in processes:
            process.communicate(timeout=STOP_TIMEOUT_SECONDS)
        self.processes.clear()

    def kill_all(self) -> None:
        for node in self.nodes:
            self.stop(node, signal.SIGKILL)


class Zabkeeper(Ensemble):
    def __init__(
        self,
        directory: Path,
        ports: range,
        size: int,
        program: Path,
        storage: str | None = None,
    ) -> None:
        super().__init__(directory, ports, size)
        self.program = program
        self.storage = {"Storage": storage} if storage else {}

    def peer(self, node: int) -> dict[str, str]:
        return {
            "ElectionAddr": self.address(node, "election"),
            "MessageAddr": self.address(node, "message"),
        }

    def configure(self, node: int) -> None:
        directory = self.node_directory(node)
        digest_file = directory / "super-digest"
        digest_file.touch(0o600)
        digest_file.write_text(SUPER_DIGEST + "\n")
        config = {
            "Host": {**self.peer(node), "RequestAddr": self.address(node, "request")},
            "Peer": [self.peer(other) for other in self.nodes if other != node],
            "DataDir": "data",
            **self.storage,
            "ZooKeeperAddr": self.address(node),
            "ZooKeeper": {
                "MinSessionMs": MIN_SESSION_MILLIS,
                "MaxSessionMs": MAX_SESSION_MILLIS,
                "Words": ["*"],
                "SuperDigestFile": str(digest_file),
                **self.configure_security(node),
            },
        }
        (directory / "node.json").write_text(json.dumps(config, indent=2))

    def configure_security(self, node: int) -> dict[str, object]:
        security = self.security[node]
        settings: dict[str, object] = {}
        if security.has_sasl_users:
            users_file = self.node_directory(node) / "sasl-users"
            users_file.touch(0o600)
            lines = (f"{user}:{secret}\n" for user, secret in SASL_PASSWORDS.items())
            users_file.write_text("".join(lines), "utf-8")
            settings["SaslUsersFile"] = str(users_file)
        if security.client_auth:
            certificate = self.issue_certificate(node)
            settings["Tls"] = {
                "Addr": self.address(node, "tls"),
                "Cert": str(certificate),
                "Key": str(key_of(certificate)),
                "Ca": str(self.authority.certificate),
                "ClientAuth": security.client_auth,
            }
        return settings

    def command(self) -> list[str]:
        return [str(self.program), "server", "--config", "node.json", "--watch-stdin"]


class ZooKeeper(Ensemble):
    DEBIAN_PACKAGES = ("zookeeper", "libzookeeper-java")

    def configure(self, node: int) -> None:
        directory = self.node_directory(node)
        (directory / "data").mkdir()
        (directory / "data/myid").write_text(f"{node}\n")
        settings: dict[str, object] = {
            "tickTime": 500,
            "initLimit": 20,
            "syncLimit": 10,
            "minSessionTimeout": MIN_SESSION_MILLIS,
            "maxSessionTimeout": MAX_SESSION_MILLIS,
            "dataDir": directory / "data",
            "maxClientCnxns": 0,
            "4lw.commands.whitelist": "*",
            "reconfigEnabled": "true",
            **self.configure_sasl(node),
            **self.configure_tls(node),
        }
        if len(self.nodes) == 1:
            settings["clientPortAddress"] = HOST
            settings["clientPort"] = self.port(node, "zookeeper")
        else:
            for peer in self.nodes:
                quorum = (
                    f"{self.address(peer, 'message')}:{self.port(peer, 'election')}"
                )
                settings[f"server.{peer}"] = f"{quorum};{self.address(peer)}"
        lines = (f"{key}={value}\n" for key, value in settings.items())
        (directory / "zoo.cfg").write_text("".join(lines))

    def configure_sasl(self, node: int) -> dict[str, object]:
        directory = self.node_directory(node)
        java_options = ""
        if self.security[node].has_sasl_users:
            users = " ".join(
                f'"user_{user}"="{secret}"' for user, secret in SASL_PASSWORDS.items()
            )
            section = f"Server {{ {DIGEST_LOGIN_MODULE} required {users}; }};\n"
            (directory / "jaas.conf").write_text(section, "utf-8")
            java_options = "-Djava.security.auth.login.config=jaas.conf\n"
        (directory / "java-options").write_text(java_options)
        # The leader validates ACLs, so a node without users needs the provider too.
        if any(security.has_sasl_users for security in self.security.values()):
            return {"authProvider.1": SASL_PROVIDER}
        return {}

    def configure_tls(self, node: int) -> dict[str, object]:
        client_auth = self.security[node].client_auth
        if client_auth is None:
            return {}
        key_store = self.node_directory(node) / "key-store.pem"
        write_key_store(self.issue_certificate(node), key_store)
        return {
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "secureClientPortAddress": HOST,
            "secureClientPort": self.port(node, "tls"),
            "ssl.keyStore.location": key_store,
            "ssl.trustStore.location": self.authority.certificate,
            "ssl.trustStore.type": "PEM",
            "ssl.clientAuth": client_auth,
            "ssl.protocol": "TLSv1.3",
            "ssl.enabledProtocols": "TLSv1.2,TLSv1.3",
            "ssl.ciphersuites": ",".join(CIPHER_SUITES),
        }

    def command(self) -> list[str]:
        return [
            "java",
            "-Xmx400m",
            *SMALL_JVM,
            "@java-options",
            "-Dfile.encoding=UTF-8",
            # Enables TTL nodes.
            "-Dzookeeper.extendedTypesEnabled=true",
            "-Dzookeeper.forceSync=no",
            "-Dzookeeper.admin.enableServer=false",
            f"-Dzookeeper.DigestAuthenticationProvider.superDigest={SUPER_DIGEST}",
            # Containers and TTL nodes would otherwise vanish at unpredictable times.
            "-Dznode.container.checkIntervalMs=3600000",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp",
            ":".join(ZOOKEEPER_JARS),
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            "zoo.cfg",
        ]
