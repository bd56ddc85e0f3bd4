"""The checks of a client that runs through the move."""

from kazoo.client import KazooClient, KazooState

from migration.checks import expect_equal, expect_eventually


class Survivor:
    """A client that holds a lock and an ephemeral node, and runs through the move."""

    def __init__(self, client: KazooClient, root: str = "/survivor") -> None:
        self.root = root
        self.client = client
        self.states: list[str] = []
        client.add_listener(self.states.append)
        self.session_id = client.client_id[0]
        client.create(f"{self.root}/member", ephemeral=True, makepath=True)
        self.lock = client.Lock(f"{self.root}/lock", "survivor")
        self.lock.acquire()

    def expect_same_session(self, other: KazooClient) -> None:
        expect_eventually("the client reconnects", lambda: self.client.connected)
        expect_equal("its session", self.client.client_id[0], self.session_id)
        expect_equal("its expiries", self.states.count(KazooState.LOST), 0)
        stat = self.client.retry(self.client.set, f"{self.root}/member", b"moved")
        expect_equal("the owner of its node", stat.ephemeralOwner, self.session_id)
        rival = other.Lock(f"{self.root}/lock", "rival")
        expect_equal("the lock's contenders", rival.contenders(), ["survivor"])
        expect_equal("a rival gets the lock", rival.acquire(blocking=False), False)
        self.lock.release()
        # The rival may be connected to a server that is behind.
        other.retry(other.sync, self.root)
        expect_equal("it gets the released lock", rival.acquire(blocking=False), True)

    def expect_lost_session(self) -> None:
        expect_eventually(
            "the session is lost after an ordinary restore",
            lambda: KazooState.LOST in self.states and self.client.connected,
        )
