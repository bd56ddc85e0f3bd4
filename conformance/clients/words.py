"""Checks the four-letter words on every node, as monitoring agents parse them."""

import re
import socket
import sys
import time
from contextlib import closing

from harness import wire

LATENCY = r"^Latency min/avg/max: \d+/\d+(\.\d+)?/\d+$"
VERSION = r"^Zookeeper version: \d+\.\d+\.\d+\S*, built on .+$"
MODE = r"^Mode: (leader|follower)$"
CLIENT = r"^ /[0-9a-fA-F.:\[\]]+:\d+\[\d+\]\(queued=\d+,recved=\d+,sent=\d+"
MNTR_NUMBERS = (
    "avg_latency",
    "max_latency",
    "min_latency",
    "packets_received",
    "packets_sent",
    "num_alive_connections",
    "outstanding_requests",
    "znode_count",
    "watch_count",
    "ephemerals_count",
    "approximate_data_size",
    "open_file_descriptor_count",
    "max_file_descriptor_count",
)
CONF_NUMBERS = (
    "tickTime",
    "maxClientCnxns",
    "minSessionTimeout",
    "maxSessionTimeout",
    "serverId",
    "initLimit",
    "syncLimit",
    "electionAlg",
    "electionPort",
    "quorumPort",
    "peerType",
)


class WordChecks:
    """The checks of one node. A session gives the node something to report."""

    def __init__(self, endpoint: str, session: wire.Session) -> None:
        self.endpoint = endpoint
        self.session_id = f"0x{session.id:x}"
        self.path = f"/words-{self.session_id}"
        self.count = 0
        self.failures: list[str] = []
        session.create_ephemeral(self.path)
        session.watch(self.path)

    def check(self, condition: object, failure: str) -> None:
        self.count += 1
        if not condition:
            self.failures.append(failure)

    def has_line(self, text: str, pattern: str) -> None:
        self.check(re.search(pattern, text, re.MULTILINE), f"no line like {pattern}")

    def send_in_parts(self, parts: list[bytes], half_close: bool) -> bytes:
        address = wire.address(self.endpoint)
        with socket.create_connection(address, wire.SOCKET_TIMEOUT_SECONDS) as sock:
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            sock.sendall(parts[0])
            for part in parts[1:]:
                # Gives the server time to read the earlier part alone.
                time.sleep(0.05)
                sock.sendall(part)
            if half_close:
                sock.shutdown(socket.SHUT_WR)
            return sock.makefile("rb").read()

    def ruok(self, text: str) -> None:
        self.check(text == "imok", "not imok")
        # Telegraf appends a newline, and nc also closes its side of the connection.
        for parts, half_close in (
            ([b"ruok\n"], False),
            ([b"ruok\n"], True),
            ([b"ruok"], True),
            ([b"ru", b"ok"], False),
        ):
            answer = self.send_in_parts(parts, half_close)
            self.check(answer == b"imok", f"{answer!r} for {parts}, {half_close=}")

    def isro(self, text: str) -> None:
        self.check(text == "rw", "not rw")

    def srvr(self, text: str) -> None:
        self.check(re.match(VERSION, text, re.MULTILINE), "the version is not first")
        # Datadog reads these lines in this order.
        counters = ("Received", "Sent", "Connections", "Outstanding")
        patterns = [LATENCY, *(rf"^{name}: \d+$" for name in counters)]
        patterns += [r"^Zxid: 0x[0-9a-f]+$", MODE, r"^Node count: \d+$"]
        lines = iter(text[text.find("Latency") :].splitlines())
        for pattern in patterns:
            line = next(lines, "")
            self.check(re.match(pattern, line), f"{line!r} instead of {pattern}")

    def stat(self, text: str) -> None:
        self.srvr(text)
        lines = text.split("\n\n")[0].splitlines()
        self.check(lines[1:2] == ["Clients:"], "the second line is not Clients:")
        self.check(len(lines) > 2, "no clients")
        malformed = [line for line in lines[2:] if not re.match(CLIENT + r"\)$", line)]
        self.check(not malformed, f"malformed clients: {malformed}")

    def mntr(self, text: str) -> None:
        # Datadog expects the version first, and the first pattern is Telegraf's.
        self.check(re.match(r"zk_version\t\d+\.\d+\.\d+", text), "no version")
        for pattern in (r"zk_[\w.\-]+\s+[\w.\-]+", r"zk_[^\s{]+\t\S"):
            malformed = [it for it in text.splitlines() if not re.match(pattern, it)]
            self.check(not malformed, f"lines unlike {pattern}: {malformed[:3]}")
        self.has_line(text, r"^zk_server_state\t(leader|follower)$")
        names = list(MNTR_NUMBERS)
        if "zk_server_state\tleader" in text:
            names += ["synced_followers", "pending_syncs", "(followers|learners)"]
        for name in names:
            self.has_line(text, rf"^zk_{name}\t-?\d+(\.\d+)?$")
        self.has_line(text, r"^zk_ephemerals_count\t[1-9]")
        self.has_line(text, r"^zk_watch_count\t[1-9]")

    def conf(self, text: str) -> None:
        for name in CONF_NUMBERS:
            self.has_line(text, rf"^{name}=-?\d+$")
        self.has_line(text, r"^dataDir=\S+$")
        self.has_line(text, rf"^clientPort={wire.address(self.endpoint)[1]}$")

    def cons(self, text: str) -> None:
        self.has_line(
            text,
            CLIENT + rf",sid={self.session_id},lop=\w+,est=\d+,to=\d+,"
            r"lcxid=0x[0-9a-f]+,lzxid=0x[0-9a-f]+,"
            r"lresp=\d+,llat=\d+,minlat=\d+,avglat=\d+,maxlat=\d+\)$",
        )

    def dump(self, text: str) -> None:
        self.has_line(text, r"^SessionTracker dump:$")
        self.has_line(text, r"^(Global Sessions\(\d+\)|Session Sets \(\d+\)/\(\d+\)):$")
        self.has_line(text, r"^Sessions with Ephemerals \(\d+\):$")
        self.has_line(text, rf"^{self.session_id}:$")
        self.has_line(text, rf"^\t{self.path}$")

    def wchs(self, text: str) -> None:
        self.has_line(text, r"^[1-9]\d* connections watching [1-9]\d* paths$")
        self.has_line(text, r"^Total watches:[1-9]\d*$")

    def envi(self, text: str) -> None:
        self.check(text.startswith("Environment:\n"), "no heading")
        self.has_line(text, r"^zookeeper\.version=\d+\.\d+\.\d+\S*, built on .+$")
        names = ["host.name", "os.name", "os.arch", "os.version"]
        for name in [*names, "user.name", "user.home", "user.dir"]:
            self.has_line(text, f"^{re.escape(name)}=")

    def run(self) -> None:
        words = [self.ruok, self.isro, self.srvr, self.stat, self.mntr]
        words += [self.conf, self.cons, self.dump, self.wchs, self.envi]
        for word in words:
            earlier_failures = len(self.failures)
            text = ""
            try:
                text = wire.four_letter_word(self.endpoint, word.__name__)
                word(text)
            except OSError as error:
                self.check(False, f"no answer, or the connection stays open: {error}")
            if failures := self.failures[earlier_failures:]:
                print(
                    f"FAIL {word.__name__} on {self.endpoint}:", *failures, sep="\n  "
                )
                print(text[:1500])


def main(endpoints: str) -> int:
    count = 0
    failed = 0
    for endpoint in endpoints.split(","):
        with closing(wire.Session(endpoint)) as session:
            checks = WordChecks(endpoint, session)
            checks.run()
        count += checks.count
        failed += len(checks.failures)
    print(f"10 words on each node: {count} checks, {failed} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
