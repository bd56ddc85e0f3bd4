"""Compares the packets of two servers whose zxids, clocks and session ids differ."""

from __future__ import annotations

import time
from dataclasses import replace
from itertools import groupby, zip_longest

from allowances import overtakes
from wire import WRITES, Acl, AclEntry, Op, Packet, Request, Result, Stat

MAX_CLOCK_ERROR_MILLIS = 600_000


class Difference(Exception):
    """The subject has not behaved as expected."""


def require_equal(what: str, expected: object, actual: object) -> None:
    if expected != actual:
        raise Difference(f"{what}\n  expected {expected!r}\n  got      {actual!r}")


def sort_digests(acl: Acl) -> Acl:
    """ZooKeeper expands an `auth` entry in the order of a hash table."""
    entries: list[AclEntry] = []
    for (_, scheme), run in groupby(acl, lambda it: (it.permissions, it.scheme)):
        arrange = sorted if scheme == "digest" else list
        entries += arrange(run)
    return tuple(entries)


class Comparison:
    def __init__(self) -> None:
        # These map ZooKeeper's values to the subject's.
        self.zxids = {0: 0}
        self.session_ids = {0: 0}
        # The subject's time for each of its zxids.
        self.times = {0: 0}
        # The highest zxid that the subject has shown to each session.
        self.last_zxids: dict[int, int] = {}

    def compare(
        self, session: int, expected: list[Packet], actual: list[Packet]
    ) -> None:
        for index, (wanted, got) in enumerate(zip_longest(expected, actual)):
            what = f"packet {index} of session {session}"
            if isinstance(wanted, Result) and isinstance(got, Result):
                require_equal(what, self._translate(wanted, got), self._normalise(got))
                self._check_header(session, wanted, got)
            else:
                require_equal(what, wanted, got)

    def _normalise(self, result: Result) -> Result:
        return replace(result, acl=sort_digests(result.acl))

    def _translate(self, wanted: Result, got: Result) -> Result:
        """Returns ZooKeeper's result with the subject's zxids, times and session ids."""
        stat = wanted.stat
        if stat and got.stat:
            stat = self._translate_stat(stat, got.stat)
        results = tuple(map(self._translate, wanted.results, got.results))
        results += wanted.results[len(results) :]
        return replace(
            self._normalise(wanted), zxid=got.zxid, stat=stat, results=results
        )

    def _translate_stat(self, wanted: Stat, got: Stat) -> Stat:
        return wanted._replace(
            czxid=self._map_zxid(wanted.czxid, got.czxid),
            mzxid=self._map_zxid(wanted.mzxid, got.mzxid),
            pzxid=self._map_zxid(wanted.pzxid, got.pzxid),
            ctime=self._time_of(got.czxid, got.ctime),
            mtime=self._time_of(got.mzxid, got.mtime),
            ephemeral_owner=self.session_ids[wanted.ephemeral_owner],
        )

    def _map_zxid(self, wanted: int, got: int) -> int:
        if wanted not in self.zxids:
            for known, mapped in self.zxids.items():
                if mapped == got or (known < wanted) != (mapped < got):
                    raise Difference(
                        f"zxids {known} and {wanted} of ZooKeeper are {mapped} and {got}"
                    )
            self.zxids[wanted] = got
        return self.zxids[wanted]

    def _time_of(self, zxid: int, millis: int) -> int:
        if zxid and abs(millis - time.time() * 1000) > MAX_CLOCK_ERROR_MILLIS:
            raise Difference(f"{millis} is not the current time in milliseconds")
        return self.times.setdefault(zxid, millis)

    def _check_header(self, session: int, wanted: Result, got: Result) -> None:
        if wanted.op in (Op.AUTH, Op.SASL):
            require_equal(f"zxid of {got}", wanted.zxid, got.zxid)
        if overtakes(Request(wanted.op)):
            return
        if wanted.op in WRITES and not wanted.error:
            require_equal(
                f"zxid of {got}", self._map_zxid(wanted.zxid, got.zxid), got.zxid
            )
        floor = max(self.last_zxids.get(session, 0), *self.zxids.values())
        if got.zxid < floor:
            raise Difference(
                f"the zxid of {got} is below {floor}, which came before it"
            )
        self.last_zxids[session] = got.zxid
