"""Kazoo as a `Library`."""

import logging
import os
import ssl
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from wire import Op, Reader

from harness.credentials import key_of
from security.client import (
    SESSION_TIMEOUT_SECONDS,
    Client,
    Entry,
    Library,
    Options,
    RequestError,
    Session,
)

sys.path.append(os.environ["KAZOO_DIR"])
# Kazoo has GSSAPI only if it finds this package while it is imported.
if "KERBEROS_DIR" in os.environ:
    sys.path.append(os.environ["KERBEROS_DIR"])

from kazoo.client import KazooClient
from kazoo.exceptions import ConnectionLoss, ZookeeperError
from kazoo.handlers.threading import SequentialThreadingHandler
from kazoo.security import ACL, Id

OTHER_VERSIONS = {"1.2": ssl.OP_NO_TLSv1_3, "1.3": ssl.OP_NO_TLSv1_2}


class Handler(SequentialThreadingHandler):
    """Reports connection attempts, and chooses the version of TLS."""

    def __init__(self, version: str | None, on_attempt: Callable[[], None]) -> None:
        super().__init__()
        self.on_attempt = on_attempt
        self.options = OTHER_VERSIONS[version] if version else None

    def create_connection(self, *arguments: Any, **keywords: Any) -> Any:
        self.on_attempt()
        return super().create_connection(*arguments, options=self.options, **keywords)


class WhoAmI:
    """A request that kazoo lacks."""

    type = Op.WHO_AM_I

    def serialize(self) -> bytes:
        return b""

    @staticmethod
    def deserialize(packet: bytes, offset: int) -> list[str]:
        return [":".join(it) for it in Reader(packet[offset:]).ids()]


@contextmanager
def error_codes() -> Iterator[None]:
    try:
        yield
    except ZookeeperError as error:
        raise RequestError(error.code) from error


def create_client(options: Options, handler: Handler) -> KazooClient:
    settings: dict[str, object] = {"handler": handler}
    if options.login:
        settings["sasl_options"] = {
            "mechanism": "DIGEST-MD5",
            "username": options.login.user,
            "password": options.login.password,
        }
    if options.tls:
        settings.update(use_ssl=True, check_hostname=True, ca=options.tls.ca)
        if certificate := options.tls.certificate:
            settings.update(certfile=certificate, keyfile=key_of(certificate))
    if options.session:
        settings["client_id"] = (options.session.id, options.session.password)
    return KazooClient(options.endpoint, SESSION_TIMEOUT_SECONDS, **settings)


class KazooConnection(Client):
    def __init__(self, options: Options) -> None:
        handler = Handler(options.tls.version if options.tls else None, self.on_attempt)
        self.client = create_client(options, handler)
        self.first_reply = handler.async_result()
        self.attempts = 0

    def on_attempt(self) -> None:
        # Kazoo reports a refused login only to the requests that are queued by then,
        # and retries a refused connection without reporting it.
        self.attempts += 1
        if self.attempts == 1:
            self.client._call(WhoAmI(), self.first_reply)
        elif not self.first_reply.ready():
            self.first_reply.set_exception(ConnectionLoss())

    @error_codes()
    def start(self) -> None:
        self.client.start_async()
        self.first_reply.get(timeout=SESSION_TIMEOUT_SECONDS)

    @error_codes()
    def who_am_i(self) -> list[str]:
        result = self.client.handler.async_result()
        self.client._call(WhoAmI(), result)
        return result.get(timeout=SESSION_TIMEOUT_SECONDS)

    @error_codes()
    def create(self, path: str, acl: list[Entry], is_ephemeral: bool = False) -> None:
        entries = [ACL(it.permissions, Id(it.scheme, it.id)) for it in acl]
        self.client.create(path, path.encode(), entries, is_ephemeral)

    @error_codes()
    def get(self, path: str) -> str:
        self.client.sync(path)
        return self.client.get(path)[0].decode()

    @error_codes()
    def get_acl(self, path: str) -> list[Entry]:
        entries, _stat = self.client.get_acls(path)
        return [Entry(it.id.scheme, it.id.id, it.perms) for it in entries]

    @error_codes()
    def add_digest(self, credentials: str) -> None:
        self.client.add_auth("digest", credentials)

    def session(self) -> Session:
        return Session(*self.client.client_id)

    def close(self) -> None:
        self.client.stop()
        self.client.close()


class Kazoo(Library):
    name = "kazoo"

    def __init__(self) -> None:
        logging.basicConfig(filename="kazoo.log", level=logging.INFO)
        # Kazoo also loads the system's CAs, which takes most of a connection's time.
        os.environ["SSL_CERT_FILE"] = os.devnull

    def connect(self, options: Options) -> Client:
        connection = KazooConnection(options)
        try:
            connection.start()
        except RequestError:
            connection.close()
            raise
        return connection
