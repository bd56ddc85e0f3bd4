"""`dev --chaos` and its control URL.

Runs in the environment that lib.sh describes. Later releases may add fields.
"""

import contextlib
import http.client
import json
import socket
import struct
import subprocess
import time
from urllib.parse import urlsplit

CREATE, EXISTS = 1, 3
NO_NODE = -101


def text(value):
    return struct.pack(">i", len(value)) + value.encode()


class Session:
    """A ZooKeeper session that sends one request at a time."""

    def __init__(self, address):
        host, port = address.split(":")
        deadline = time.monotonic() + 60
        reply = None
        while not reply:
            assert time.monotonic() < deadline, "the node accepts no session"
            self.socket = socket.create_connection((host, int(port)), timeout=60)
            self.replies = self.socket.makefile("rb")
            reply = self.exchange(struct.pack(">iqiqi16x?", 0, 0, 40000, 0, 16, False))
        self.id = struct.unpack_from(">q", reply, 8)[0]

    def receive(self):
        """Returns None if the connection has ended."""
        with contextlib.suppress(ConnectionError):
            if length := self.replies.read(4):
                return self.replies.read(struct.unpack(">i", length)[0])
        return None

    def exchange(self, packet):
        self.socket.sendall(struct.pack(">i", len(packet)) + packet)
        return self.receive()

    def call(self, opcode, record):
        """Returns the error code, or None if the connection has ended."""
        reply = self.exchange(struct.pack(">ii", 1, opcode) + record)
        return reply and struct.unpack_from(">i", reply, 12)[0]

    def create(self, path):
        acl = struct.pack(">ii", 1, 31) + text("world") + text("anyone")
        return self.call(CREATE, text(path) + text("") + acl + struct.pack(">i", 0))

    def exists(self, path):
        return self.call(EXISTS, text(path) + b"\0")


class Chaos:
    def __init__(self, dev):
        self.dev = dev
        self.ready = json.loads(dev.stdout.readline())
        assert self.ready["event"] == "ready", self.ready

    def control(self, method, status=200, **rule):
        url = urlsplit(self.ready["chaos"]["control"])
        connection = http.client.HTTPConnection(url.netloc, timeout=90)
        connection.request(method, url.path, json.dumps(rule) if rule else None)
        response = connection.getresponse()
        reply = json.load(response)
        assert response.status == status, f"{method} {rule}: {response.status} {reply}"
        return reply

    def session(self):
        return Session(self.ready["zookeeper"].split(",")[0])

    def event(self, kind, **fields):
        """Waits for an event with these fields."""
        for line in self.dev.stdout:
            event = json.loads(line)
            if event.items() >= {"event": kind, **fields}.items():
                return event
        raise AssertionError(f"no event {kind} with {fields}")


@contextlib.contextmanager
def start(*options):
    command = ["zabkeeper", "dev", *options, "--output=json", "--watch-stdin"]
    command += [f"--set=Timeouts.{name}Ms=30000" for name in ("Sync", "Init", "Disk")]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as dev:
        try:
            yield Chaos(dev)
        finally:
            dev.communicate(timeout=60)
        assert dev.returncode == 0


def faults_of_requests(chaos):
    session = chaos.session()
    rule = chaos.control("POST", fault="lose-reply", op="create", under="/a", skip=1)
    assert [it["id"] for it in chaos.control("GET")["pending"]] == [rule["id"]]
    assert [session.create(path) for path in ("/b", "/a", "/a/1")] == [0, 0, None]
    event = chaos.event("fault", id=rule["id"], fault="lose-reply", op="create")
    assert (event["path"], event["result"]) == ("/a/1", "succeeded"), event
    assert event["session"] == hex(session.id) and event["fired_at_ms"], event
    assert event["request"] == 3, event
    state = chaos.control("GET")
    assert (state["requests"], state["pending"], len(state["fired"])) == (3, [], 1)

    session = chaos.session()
    chaos.control("POST", fault="lose-request", session=session.id)
    assert session.create("/lost") is None
    chaos.control("POST", fault="delay", ms=50, op="exists")
    assert chaos.session().exists("/lost") == NO_NODE
    chaos.event("fault", fault="delay", ms=50)


def faults_of_sessions_and_nodes(chaos):
    for fault in ("expire", "disconnect"):
        session = chaos.session()
        chaos.control("POST", fault=fault, session=hex(session.id))
        chaos.event("fault", fault=fault, session=hex(session.id))
    assert session.receive() is None
    chaos.control("POST", fault="pause", ms=120000)
    chaos.event("fault", fault="pause", ms=120000)
    assert chaos.control("POST", 409, fault="kill-leader")["error"]
    chaos.control("DELETE")
    chaos.control("POST", fault="kill-leader")
    leader = chaos.event("fault", fault="kill-leader")["node"]
    assert chaos.event("restarted", node=leader)["pid"]
    chaos.control("POST", fault="random", seed=7, rate=0.5)
    assert chaos.control("POST", 400, fault="unknown")["error"]
    assert chaos.control("POST", 404, fault="expire", session=123456789)["error"]


def main():
    with start("--chaos=manual") as chaos:
        assert chaos.ready["chaos"]["seed"] is None, chaos.ready
        for check in (faults_of_requests, faults_of_sessions_and_nodes):
            chaos.control("DELETE")
            check(chaos)
    with start("--chaos", "--seed=7") as chaos:
        assert chaos.ready["chaos"]["seed"] == 7, chaos.ready


main()
