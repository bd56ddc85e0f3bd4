"""Opcodes, xids, framing and four-letter words."""

import re
import socket
from dataclasses import replace

from connection import Session, four_letter_word
from fixture import PING, Fixture, expect, pitfall
from wire import LAYOUTS, MAX_PACKET_BYTES, Change, Error, Event, Flags, Op, Request

SRVR_PATTERN = (
    r"Zookeeper version: \d+\.\d+\.\d+\S*, built on .+\n"
    r"Latency min/avg/max: \d+/[\d.]+/\d+\nReceived: \d+\nSent: \d+\nConnections: \d+\n"
    r"Outstanding: \d+\nZxid: 0x[0-9a-f]+\nMode: (leader|follower|standalone)\nNode count: \d+\n"
)
MNTR_KEYS = """
    version server_state avg_latency max_latency min_latency packets_received packets_sent
    num_alive_connections outstanding_requests znode_count watch_count ephemerals_count
    approximate_data_size open_file_descriptor_count max_file_descriptor_count uptime
"""
FIRST_LINES = {
    "ruok": r"imok\Z",
    "isro": r"rw\Z",
    "srvr": SRVR_PATTERN,
    "stat": r"Zookeeper version: .+\nClients:\n /",
    "cons": r" /.+:\d+\[\d\]\(queued=\d+,recved=\d+,sent=\d+",
    "mntr": r"zk_version\t.+\nzk_server_state\t",
    "conf": r"clientPort=\d+\n",
    "envi": r"Environment:\nzookeeper.version=\d",
    "wchs": r"\d+ connections watching \d+ paths\nTotal watches:\d+\n",
    "dump": r"SessionTracker dump:\n",
}


@pitfall(37)
def known_opcodes_work_and_others_close_the_connection(fixture: Fixture) -> None:
    client = fixture.client()
    watch = Request(Op.ADD_WATCH, fixture.base)
    special = [
        Request(Op.CREATE_CONTAINER, fixture.path("container"), flags=Flags.CONTAINER),
        Request(Op.CREATE_TTL, fixture.path("ttl"), flags=Flags.TTL, ttl=60_000),
        Request(Op.CREATE2, fixture.path("b")),
        *(Request(op, fixture.path("a")) for op in (Op.CREATE, Op.DELETE)),
        watch,
        *(
            replace(watch, op=op, mode=3)
            for op in (Op.CHECK_WATCHES, Op.REMOVE_WATCHES)
        ),
        Request(Op.SET_WATCHES, watches=((),) * 3),
        Request(Op.SET_WATCHES2, watches=((),) * 5),
    ]
    covered = {Op.CHECK, Op.RECONFIG, Op.CLOSE_SESSION, *(it.op for it in special)}
    for request in special + [
        Request(op, fixture.base) for op in LAYOUTS if op not in covered
    ]:
        expect((request, client.call(request).error), (request, Error.OK))
    # The reference has reconfig enabled, and refuses this one for another reason.
    refusals = (-6, -8, -102) if fixture.is_reference else (Error.RECONFIG_DISABLED,)
    assert client.error(Op.RECONFIG) in refusals
    # ZooKeeper takes 20 for its internal opcode, and 3.8.0 does not answer a lone check.
    for opcode in [10, 23, 108, -2] + ([] if fixture.is_reference else [20, Op.CHECK]):
        client = fixture.client(0, client.session)
        expect(client.error(opcode, fixture.base), Error.UNIMPLEMENTED)
        expect(client.connection.read_to_end(), [])


@pitfall(44)
def any_xid_is_echoed(fixture: Fixture) -> None:
    connection = fixture.client().connection
    xids = [0, 0, 7, 7, 3, -5, 2**31 - 1, -(2**31)]
    requests = [Request(op, fixture.base) for op in (Op.SET_DATA, Op.GET_DATA)]
    connection.write(
        b"".join(connection.encode(it, xid) for it in requests for xid in xids)
    )
    replies = connection.pipeline([Request(Op.SET_WATCHES, watches=((),) * 3)] * 3)
    expect(
        [(it.xid, it.error) for it in replies], [(it, 0) for it in xids * 2 + [-8] * 3]
    )


@pitfall(45)
def packets_may_be_split_or_joined(fixture: Fixture) -> None:
    client, other = fixture.client(), fixture.client()
    requests = [
        Request(op, fixture.base, b"value")
        for op in (Op.SET_DATA, Op.PING, Op.GET_DATA)
    ]
    for split in range(1, sum(len(it.packet(1)) for it in requests)):
        data = b"".join(map(client.connection.encode, requests))
        client.connection.write(data[:split])
        # A round trip lets the server read the first part on its own.
        other.call(PING)
        client.connection.write(data[split:])
        written, _, read = client.pipeline([])
        expect((read.data, read.stat), (b"value", written.stat))
        expect(read.stat and read.stat.version, split)
    connection = fixture.raw()
    for byte in Session().packet():
        connection.write(bytes([byte]))
        other.call(PING)
    assert connection.read_handshake().id
    expect({it.error for it in connection.pipeline(requests * 300)}, {Error.OK})


@pitfall(46)
def packet_above_the_limit_closes_only_its_connection(fixture: Fixture) -> None:
    client, other = fixture.client(), fixture.client()
    overhead = len(Request(Op.SET_DATA, fixture.base).packet(1)) - 4
    data = b"x" * (MAX_PACKET_BYTES - overhead)
    client.ok(Op.SET_DATA, fixture.base, data=data)
    client.connection.send(Request(Op.SET_DATA, fixture.base, data + b"x"))
    expect(client.connection.read_to_end(), [])
    client = fixture.client(0, client.session)
    client.connection.write(b"\xff\xff\xff\xfe")
    expect(client.connection.read_to_end(), [])
    assert other.fresh(Op.GET_DATA, fixture.base).data == data
    paths = tuple(fixture.path(f"{it:0200}") for it in range(10_000))
    for start in range(0, len(paths), 500):
        other.ok(Op.SET_WATCHES, watches=((), paths[start : start + 500], ()))
    created = [other.create(it) for it in paths[::3333]]
    expect(other.take_events(), [Event(Change.CREATED, it) for it in created])


@pitfall(47)
def four_letter_words_look_like_zookeepers(fixture: Fixture) -> None:
    for node, endpoint in enumerate(fixture.endpoints):
        for word, pattern in FIRST_LINES.items():
            text = four_letter_word(endpoint, word)
            assert re.match(pattern, text), f"{word}: {text[:500]!r}"
        keys = {
            it.split("\t")[0] for it in four_letter_word(endpoint, "mntr").splitlines()
        }
        expect({f"zk_{it}" for it in MNTR_KEYS.split()} - keys, set())
        connection = fixture.raw(node)
        connection.write(b"ru")
        connection.write(b"ok")
        connection.socket.shutdown(socket.SHUT_WR)
        expect(connection.input.read(), b"imok")
