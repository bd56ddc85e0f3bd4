"""DIGEST-MD5 (RFC 2831) by hand, to see the packets that client libraries hide."""

import hashlib
import re
from dataclasses import dataclass

from wire import Op, Reader, Request, buffer

from harness import wire
from security.client import Code, Login

NULL_TOKEN = buffer(None)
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
        return Reply(0, 0, buffer(f"rspauth={self.digest('')}".encode()))


class SaslSession(wire.Session):
    def call(self, request: Request) -> Reply:
        reply = self.send(request)
        xid, zxid, error = reply.unpack("!iqi")
        assert xid == self.last_xid, f"xid {xid} in the reply to {self.last_xid}"
        return Reply(error, zxid, reply.packet[reply.offset :])

    def send_token(self, token: bytes) -> Reply:
        return self.call(Request(Op.SASL, data=token))

    def assert_refused(self, token: bytes) -> None:
        reply = self.send_token(token)
        assert reply == Reply(Code.AUTH_FAILED, 0, NULL_TOKEN), reply
        assert self.input.read() == b"", "the server has sent more after the refusal"

    def request_nonce(self) -> str:
        reply = self.send_token(b"")
        challenge = re.fullmatch(CHALLENGE, Reader(reply.body).path())
        assert challenge and (reply.error, reply.zxid) == (0, 0), reply
        return challenge[1]

    def sasl_users(self) -> list[str]:
        ids = Reader(self.call(Request(Op.WHO_AM_I)).body).ids()
        return [user for scheme, user in ids if scheme == "sasl"]
