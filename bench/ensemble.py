"""Starts and stops ensembles of three nodes."""

import ctypes
import glob
import json
import os
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import time
import urllib.request
from dataclasses import dataclass

NODES = 3
# Time limits for an ensemble to start, and for its nodes to stop after SIGTERM.
FORM_SECONDS = 180
END_SECONDS = 5
PR_SET_PDEATHSIG = 1


class Trouble(Exception):
    """An error that ends the script with a message for its user."""


def tell(text):
    """Reports progress."""
    print(text, file=sys.stderr, flush=True)


@dataclass(frozen=True)
class Host:
    address: str
    # The words that run a command on this host.
    prefix: tuple[str, ...] = ()


LOOPBACK = [Host("127.0.0.1")] * NODES


class Ensemble:
    """Base class of the three systems. Use it in a `with` statement, which stops the nodes."""

    name = package = ""
    ports_each = 2

    def __init__(self, root, hosts=LOOPBACK):
        self.root = root
        self.hosts = hosts
        ports = free_ports(NODES * self.ports_each)
        self.ports = [ports[i * self.ports_each :][: self.ports_each] for i in range(NODES)]
        self.processes = [None] * NODES

    def __enter__(self):
        try:
            for node in range(NODES):
                os.makedirs(self.directory(node))
                self.start(node)
            self.wait_for_all()
        except BaseException:
            self.stop()
            raise
        return self

    def __exit__(self, *_):
        self.stop()

    def directory(self, node):
        return os.path.join(self.root, f"{self.name}-{node + 1}")

    def address(self, node, port_index=0):
        return f"{self.hosts[node].address}:{self.ports[node][port_index]}"

    def nodes(self):
        """The client addresses of all nodes, as a list separated by commas."""
        return ",".join(map(self.address, range(NODES)))

    def pids(self):
        return [process.pid for process in self.processes]

    def start(self, node):
        """Starts a node, which keeps its data from earlier runs."""
        with open(os.path.join(self.directory(node), "log"), "ab") as log:
            self.processes[node] = subprocess.Popen(
                [*self.hosts[node].prefix, *self.command(node)],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self.directory(node),
                start_new_session=True,
                preexec_fn=end_with_parent,
            )

    def restart(self, node):
        """Waits until the process of a node has ended, and starts the node again."""
        self.processes[node].wait()
        self.start(node)

    def leads(self, node):
        """True if a node leads, False if it follows, None if it does not serve clients."""
        try:
            return self.ask(node)
        except (OSError, ValueError, KeyError):
            return None

    def leader(self):
        """The index of the leader; None until all nodes serve clients and one of them leads."""
        said = [self.leads(node) for node in range(NODES)]
        return said.index(True) if None not in said and said.count(True) == 1 else None

    def wait_for_all(self):
        """Waits until all nodes serve clients, and returns the index of the leader."""
        end = time.monotonic() + FORM_SECONDS
        while time.monotonic() < end:
            leader = self.leader()
            if leader is not None:
                return leader
            for node, process in enumerate(self.processes):
                if process.poll() is not None:
                    raise Trouble(f"a node of {self.name} ended by itself:\n{self.log_end(node)}")
            time.sleep(0.05)
        raise Trouble(f"{self.name} took no requests after {FORM_SECONDS} s:\n{self.log_end(0)}")

    def log_end(self, node):
        with open(os.path.join(self.directory(node), "log"), errors="replace") as log:
            return "".join(f"  | {line.rstrip()}\n" for line in log.readlines()[-15:])

    def stop(self):
        running = [process for process in self.processes if process is not None]
        for process in running:
            process.terminate()
        end = time.monotonic() + END_SECONDS
        for process in running:
            try:
                process.wait(max(0, end - time.monotonic()))
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


class Zabkeeper(Ensemble):
    """Zabkeeper with default settings."""

    name = "zabkeeper"
    # Each node has a port for clients, one for messages, and one for elections.
    ports_each = 3

    def __init__(self, root, program, storage=None):
        super().__init__(root)
        self.program = program
        self.storage = {"Storage": storage} if storage else {}

    def command(self, node):
        address = [[self.address(peer, index) for index in range(3)] for peer in range(NODES)]
        peers = [
            {"ElectionAddr": election, "MessageAddr": message} for _, message, election, *_ in address
        ]
        host = {"RequestAddr": address[node][0], **peers[node]}
        config = {"DataDir": os.path.join(self.directory(node), "data"), "Host": host, "Peer": peers}
        file = os.path.join(self.directory(node), "config.json")
        write(file, json.dumps(config | self.storage))
        return [self.program, "server", f"--config={file}"]

    def status(self, node):
        """The status of a node, which includes its id."""
        address = self.address(node)
        command = [self.program, "status", f"--endpoints={address}", "--timeout=1s", "--output=json"]
        status = json.loads(subprocess.run(command, capture_output=True).stdout)
        return next(each for each in status["nodes"] if each.get("address") == address)

    def ask(self, node):
        own = self.status(node)
        if not own["serving"]:
            raise ValueError("it does not serve")
        return own["role"] == "leading"

    def client(self, *arguments):
        """Runs a client command, and waits for its end."""
        command = [self.program, *arguments, f"--endpoints={self.nodes()}"]
        ran = subprocess.run(command, capture_output=True, text=True)
        if ran.returncode != 0:
            raise Trouble(f"{' '.join(command)} failed:\n{ran.stderr[-2000:]}")

    def kill(self):
        """Kills all nodes, and waits until their processes have ended."""
        for pid in self.pids():
            os.kill(pid, signal.SIGKILL)
        for process in self.processes:
            process.wait()

    def resident(self):
        """The mean resident memory of a node, in bytes."""
        return statistics.mean(map(resident, self.pids()))


def resident(pid):
    with open(f"/proc/{pid}/statm") as statm:
        return int(statm.read().split()[1]) * os.sysconf("SC_PAGESIZE")


class ZooCfgEnsemble(Ensemble):
    """Servers that run from zoo.cfg. Their first ports are for clients, messages and elections."""

    def write_zoo_cfg(self, node, *more_lines):
        directory, (client, *_) = self.directory(node), self.ports[node]
        lines = [
            "tickTime=2000",
            "initLimit=10",
            "syncLimit=5",
            f"dataDir={directory}",
            f"clientPortAddress={self.hosts[node].address}",
            f"clientPort={client}",
            "maxClientCnxns=0",
            "admin.enableServer=false",
            *more_lines,
        ]
        for peer, ports in enumerate(self.ports):
            lines.append(f"server.{peer + 1}={self.address(peer, 1)}:{ports[2]}")
        write(os.path.join(directory, "zoo.cfg"), "\n".join(lines) + "\n")
        write(os.path.join(directory, "myid"), f"{node + 1}\n")

    def ask(self, node):
        with socket.create_connection((self.hosts[node].address, self.ports[node][0]), 0.5) as connection:
            connection.settimeout(0.5)
            connection.sendall(b"srvr")
            said = b"".join(iter(lambda: connection.recv(4096), b"")).decode()
        modes = [line.split()[1] for line in said.splitlines() if line.startswith("Mode: ")]
        # A node of Zabkeeper is an observer until it has been added as a voter.
        return {"leader": True, "follower": False}.get(modes[0]) if modes else None


class ZooKeeper(ZooCfgEnsemble):
    """ZooKeeper from Debian's package, with that package's default heap and timing."""

    name = package = "zookeeper"
    ports_each = 3
    java_options = ["-Xmx1000m"]
    jars = [f"/usr/share/java/{jar}.jar" for jar in ("zookeeper", "slf4j-simple")]

    @classmethod
    def missing(cls):
        return not shutil.which("java") or not all(map(os.path.exists, cls.jars))

    @classmethod
    def version(cls):
        # The package also provides the jar under a name that contains the version.
        links = glob.glob(cls.jars[0].replace(".jar", "-[0-9]*.jar"))
        return os.path.basename(min(links, default=cls.jars[0])).removesuffix(".jar")

    def command(self, node):
        self.write_zoo_cfg(node)
        return [
            "java",
            *self.java_options,
            "-Djava.net.preferIPv4Stack=true",
            "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
            "-cp",
            ":".join(self.jars),
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            "zoo.cfg",
        ]


class Etcd(Ensemble):
    """etcd from Debian's package, with default timing.

    The storage quota is higher than the default, because etcd keeps all versions of a key.
    """

    name = "etcd"
    package = "etcd-server"

    @classmethod
    def missing(cls):
        return not shutil.which("etcd")

    @classmethod
    def version(cls):
        said = subprocess.run(["etcd", "--version"], capture_output=True, text=True, check=True)
        return "etcd-" + said.stdout.splitlines()[0].split()[-1]

    def command(self, node):
        urls = [[f"http://127.0.0.1:{port}" for port in ports] for ports in self.ports]
        client, peer = urls[node]
        options = {
            "name": f"n{node + 1}",
            "data-dir": "data",
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": ",".join(f"n{n}={url[1]}" for n, url in enumerate(urls, 1)),
            "quota-backend-bytes": 8 << 30,
            "logger": "zap",
            "log-level": "error",
        }
        return ["etcd", *(f"--{name}={value}" for name, value in options.items())]

    def ask(self, node):
        url = f"http://127.0.0.1:{self.ports[node][0]}/v3/maintenance/status"
        with urllib.request.urlopen(url, b"{}", timeout=0.5) as said:
            status = json.load(said)
        return status["leader"] == status["header"]["member_id"]


def free_ports(count):
    """Returns unused ports on loopback."""
    sockets = [socket.socket() for _ in range(count)]
    try:
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [each.getsockname()[1] for each in sockets]
    finally:
        for each in sockets:
            each.close()


def end_with_parent():
    """Makes the kernel kill the calling process when its parent ends. Call it in a new child process."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def write(path, text):
    with open(path, "w") as file:
        file.write(text)
