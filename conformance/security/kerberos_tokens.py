"""GSSAPI (RFC 4752) by hand, to send the tokens that client libraries never would."""

import os
import random
import struct
import sys
from base64 import b64decode, b64encode

from wire import Op, buffer

from security import kdc
from security.checks import assert_equal
from security.digest_md5 import NULL_TOKEN, Reply, SaslSession

sys.path.append(os.environ["KERBEROS_DIR"])

import kerberos

NO_SECURITY_LAYER = b"\1\0\0\0"
SIMULTANEOUS_LOGINS = 50


class Initiator:
    """A login of alice, with mutual authentication."""

    def __init__(self, endpoint: str) -> None:
        self.session = SaslSession(endpoint)
        _, self.context = kerberos.authGSSClientInit("zookeeper@localhost")
        kerberos.authGSSClientStep(self.context, "")
        self.ticket = self.output()

    def output(self) -> bytes:
        return b64decode(kerberos.authGSSClientResponse(self.context))

    def exchange(self, token: bytes) -> str:
        reply = self.session.send_token(token)
        assert_equal(reply.error, 0)
        return b64encode(reply.body[4:]).decode()

    def receive_offer(self) -> None:
        kerberos.authGSSClientStep(self.context, self.exchange(self.ticket))
        kerberos.authGSSClientUnwrap(self.context, self.exchange(b""))
        assert_equal(self.output(), NO_SECURITY_LAYER)

    def wrap(self, message: bytes) -> bytes:
        kerberos.authGSSClientWrap(self.context, b64encode(message).decode())
        return self.output()


def id_comes_from_the_ticket(endpoint: str) -> None:
    client = Initiator(endpoint)
    client.receive_offer()
    assert_equal(client.session.sasl_users(), [])
    answer = client.wrap(NO_SECURITY_LAYER + kdc.BOB.encode())
    assert_equal(client.session.send_token(answer), Reply(0, 0, NULL_TOKEN))
    assert_equal(client.session.sasl_users(), [kdc.ALICE])


def repeated_tokens_are_refused(endpoint: str) -> None:
    first, second = Initiator(endpoint), Initiator(endpoint)
    first.receive_offer()
    SaslSession(endpoint).assert_refused(first.ticket)
    second.receive_offer()
    second.session.assert_refused(first.wrap(NO_SECURITY_LAYER))


def garbage_is_refused_at_each_step(endpoint: str) -> None:
    ticket = Initiator(endpoint).ticket
    noise = random.Random(0).randbytes(1 << 16)
    for length in range(0, len(ticket) - 16, 40):
        SaslSession(endpoint).assert_refused(ticket[:length])
        SaslSession(endpoint).assert_refused(
            ticket[:length] + noise[length : len(ticket)]
        )
    SaslSession(endpoint).assert_refused(ticket + noise)
    client = Initiator(endpoint)
    client.exchange(client.ticket)
    client.session.assert_refused(noise)
    for token in (b"", noise):
        client = Initiator(endpoint)
        client.receive_offer()
        client.session.assert_refused(token)


def security_layer_is_refused(endpoint: str) -> None:
    client = Initiator(endpoint)
    client.receive_offer()
    client.session.assert_refused(client.wrap(b"\4\1\0\0"))


def request_behind_a_token_waits_for_it(endpoint: str) -> None:
    clients = [Initiator(endpoint) for _ in range(SIMULTANEOUS_LOGINS)]
    for client in clients:
        client.receive_offer()
    for client in clients:
        answer = buffer(client.wrap(NO_SECURITY_LAYER))
        packets = (
            struct.pack("!ii", 3, Op.SASL) + answer,
            struct.pack("!ii", 4, Op.WHO_AM_I),
        )
        client.session.socket.sendall(b"".join(map(buffer, packets)))
    for client in clients:
        for expected in (NULL_TOKEN, kdc.ALICE.encode()):
            length = int.from_bytes(client.session.input.read(4), "big")
            reply = client.session.input.read(length)
            assert reply.endswith(expected), reply


TOKEN_CHECKS = [
    repeated_tokens_are_refused,
    garbage_is_refused_at_each_step,
    security_layer_is_refused,
    id_comes_from_the_ticket,
    request_behind_a_token_waits_for_it,
]
