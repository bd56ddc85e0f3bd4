"""What the checks need from a client library, so that they run with each of them."""

from abc import ABC, abstractmethod
from dataclasses import dataclass
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

READ = 1
ALL = 31
SESSION_TIMEOUT_SECONDS = 60


class Code(IntEnum):
    CONNECTION_LOSS = -4
    NO_AUTH = -102
    INVALID_ACL = -114
    AUTH_FAILED = -115


class RequestError(Exception):
    """The library has reported the error code in `args[0]`."""


class Entry(NamedTuple):
    scheme: str
    id: str
    permissions: int = ALL


OPEN = Entry("world", "anyone")
CREATOR = Entry("auth", "")


@dataclass(frozen=True)
class Tls:
    ca: Path
    certificate: Path | None = None
    # 1.2 or 1.3. None leaves the versions and cipher suites to the library.
    version: str | None = None


@dataclass(frozen=True)
class Login:
    user: str
    password: str


@dataclass(frozen=True)
class Session:
    id: int
    password: bytes


@dataclass(frozen=True)
class Options:
    endpoint: str
    login: Login | None = None
    tls: Tls | None = None
    # None opens a new session.
    session: Session | None = None


class Client(ABC):
    @abstractmethod
    def who_am_i(self) -> list[str]:
        """The connection's ids as `scheme:id`."""

    @abstractmethod
    def create(self, path: str, acl: list[Entry], is_ephemeral: bool = False) -> None:
        """Creates a node whose data is its path."""

    @abstractmethod
    def get(self, path: str) -> str:
        """Reads after a sync, because another node may have taken the write."""

    @abstractmethod
    def get_acl(self, path: str) -> list[Entry]: ...

    @abstractmethod
    def add_digest(self, credentials: str) -> None: ...

    @abstractmethod
    def session(self) -> Session: ...

    @abstractmethod
    def close(self) -> None: ...


class Library(ABC):
    name: str

    @abstractmethod
    def connect(self, options: Options) -> Client:
        """Returns when the server has answered a request. Makes only one attempt."""
