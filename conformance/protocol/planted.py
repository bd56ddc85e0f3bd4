"""Wrong answers that the differential test must notice."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from wire import Change, Error, Event, Op, Packet, Result, Stat

# Returns a wrong version of two adjacent packets, or None if it does not apply to them.
Fault = Callable[[Packet, Packet], list[Packet] | None]


def in_reply(change: Callable[[Result], Result | None]) -> Fault:
    def fault(first: Packet, second: Packet) -> list[Packet] | None:
        changed = change(first) if isinstance(first, Result) else None
        return [changed, second] if changed else None

    return fault


def wrong_error(reply: Result) -> Result | None:
    return (
        replace(reply, error=Error.NO_NODE)
        if reply.error == Error.BAD_VERSION
        else None
    )


def wrong_stat(name: str, reply: Result) -> Result | None:
    if reply.op != Op.SET_DATA or not reply.stat:
        return None
    # A time that appears only once is only known to be recent.
    step = 10**7 if name.endswith("time") else 1
    return replace(
        reply, stat=reply.stat._replace(**{name: getattr(reply.stat, name) + step})
    )


def wrong_data(reply: Result) -> Result | None:
    return (
        replace(reply, data=bytes(it ^ 1 for it in reply.data)) if reply.data else None
    )


def null_for_empty(reply: Result) -> Result | None:
    return replace(reply, data=None) if reply.data == b"" else None


def missing_child(reply: Result) -> Result | None:
    return replace(reply, names=reply.names[1:]) if reply.names else None


def wrong_sequence_number(reply: Result) -> Result | None:
    digits = reply.path[-10:]
    if reply.op != Op.CREATE or not digits.isdigit():
        return None
    return replace(reply, path=f"{reply.path[:-10]}{int(digits) + 1:010}")


def missing_acl_entry(reply: Result) -> Result | None:
    return replace(reply, acl=reply.acl[1:]) if reply.acl else None


def missing_multi_result(reply: Result) -> Result | None:
    return replace(reply, results=reply.results[:-1]) if reply.results else None


def old_zxid(reply: Result) -> Result | None:
    return replace(reply, zxid=1) if reply.op == Op.GET_DATA else None


def dropped_event(first: Packet, second: Packet) -> list[Packet] | None:
    return [second] if isinstance(first, Event) else None


def duplicated_event(first: Packet, second: Packet) -> list[Packet] | None:
    return [first, first, second] if isinstance(first, Event) else None


def event_after_reply(first: Packet, second: Packet) -> list[Packet] | None:
    return (
        [second, first]
        if isinstance(first, Event) and isinstance(second, Result)
        else None
    )


def swapped_events(first: Packet, second: Packet) -> list[Packet] | None:
    # Only setData's events can never come from a closing session, whose order is open.
    is_ordered = isinstance(first, Event) and first.change == Change.DATA_CHANGED
    return (
        [second, first]
        if is_ordered and isinstance(second, Event) and first != second
        else None
    )


FAULTS: dict[str, Fault] = {
    "error code": in_reply(wrong_error),
    **{f"Stat field {it}": in_reply(partial(wrong_stat, it)) for it in Stat._fields},
    "data": in_reply(wrong_data),
    "null for empty data": in_reply(null_for_empty),
    "missing child": in_reply(missing_child),
    "sequence number": in_reply(wrong_sequence_number),
    "missing ACL entry": in_reply(missing_acl_entry),
    "missing result in a multi": in_reply(missing_multi_result),
    "zxid that goes back": in_reply(old_zxid),
    "dropped event": dropped_event,
    "duplicated event": duplicated_event,
    "event after its reply": event_after_reply,
    "swapped events": swapped_events,
}


class Planter:
    """Applies a fault once, at the first opportunity."""

    def __init__(self, fault: Fault) -> None:
        self.fault = fault
        self.is_planted = False

    def __call__(self, packets: list[Packet]) -> list[Packet]:
        for index in range(0 if self.is_planted else len(packets) - 1):
            if changed := self.fault(packets[index], packets[index + 1]):
                self.is_planted = True
                return packets[:index] + changed + packets[index + 2 :]
        return packets
