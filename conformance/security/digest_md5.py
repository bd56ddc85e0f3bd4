"""DIGEST-MD5 (RFC 2831) by hand, to see the packets that client libraries hide."""

import hashlib
import io
import re
import struct
from dataclasses import dataclass

from harness import wire
from security.client import WHO_AM_I, Code, Login

SASL = 102
NULL_TOKEN = wire.encode_int(-1)
REALM = "zk-sasl-md5"
CLIENT_NONCE = "0123456789"
CHALLENGE = rf'realm="{REALM}",nonce="([^"]{{16,}})",charset=utf-8,algorithm=md5-sess'


@dataclass(frozen=True)
class Reply:
    error: int
    zxid: int
    body: bytes


def md5_hex(data: bytes) -> str:
    return hashlib.md5(data).hexdigest()


@dataclass(frozen=True)
class Response:
    login: Login
    nonce: str
    uri: str = f"zookeeper/{REALM}"
    authzid: str | None = None

    def digest(self, method: str) -> str:
        secret = f"{self.login.user}:{REALM}:{self.login.password}"
        suffix = f":{self.nonce}:{CLIENT_NONCE}"
        if self.authzid is not None:
            suffix += f":{self.authzid}"
        first = md5_hex(hashlib.md5(secret.encode()).digest() + suffix.encode())
        second = md5_hex(f"{method}:{self.uri}".encode())
        text = f"{first}:{self.nonce}:00000001:{CLIENT_NONCE}:auth:{second}"
        return md5_hex(text.encode())

    def token(self) -> bytes:
        text = (
            f'charset=utf-8,username="{self.login.user}",realm="{REALM}",'
            f'nonce="{self.nonce}",nc=00000001,cnonce="{CLIENT_NONCE}",qop=auth,'
            f'digest-uri="{self.uri}",response={self.digest("AUTHENTICATE")}'
        )
        if self.authzid is not None:
            text += f',authzid="{self.authzid}"'
        return text.encode()

    def success(self) -> Reply:
        return Reply(0, 0, wire.encode_buffer(f"rspauth={self.digest('')}".encode()))


class SaslSession(wire.Session):
    def call(self, opcode: int, body: bytes = b"") -> Reply:
        self.last_xid += 1
        reply = self.exchange(struct.pack("!ii", self.last_xid, opcode) + body)
        xid, zxid, error = struct.unpack("!iqi", reply.read(16))
        assert xid == self.last_xid, f"xid {xid} in the reply to {self.last_xid}"
        return Reply(error, zxid, reply.read())

    def send_token(self, token: bytes) -> Reply:
        return self.call(SASL, wire.encode_buffer(token))

    def assert_refused(self, token: bytes) -> None:
        reply = self.send_token(token)
        assert reply == Reply(Code.AUTH_FAILED, 0, NULL_TOKEN), reply
        assert self.input.read() == b"", "the server has sent more after the refusal"

    def request_nonce(self) -> str:
        reply = self.send_token(b"")
        challenge = re.fullmatch(CHALLENGE, wire.read_string(io.BytesIO(reply.body)))
        assert challenge and (reply.error, reply.zxid) == (0, 0), reply
        return challenge[1]

    def sasl_users(self) -> list[str]:
        reply = io.BytesIO(self.call(WHO_AM_I).body)
        ids = [
            (wire.read_string(reply), wire.read_string(reply))
            for _ in range(wire.read_int(reply))
        ]
        return [user for scheme, user in ids if scheme == "sasl"]
