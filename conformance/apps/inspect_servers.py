"""The scenarios' own look at the servers: `inspect_servers.py ENDPOINTS COMMAND [PATH]`.

leader       the position of the leader in ENDPOINTS, counted from 1
get PATH     the data of a node, or "error" and its code
ls PATH      the sorted children of a node, or "error" and its code
acl PATH     the ACL of a node, or "error" and its code
origin PATH  the czxid and the owner of a node, or "error" and its code
"""

import sys
import time
from contextlib import closing

from harness import wire

ELECTION_TIMEOUT_SECONDS = 60


def wait_for_leader(endpoints: list[str]) -> int:
    deadline = time.monotonic() + ELECTION_TIMEOUT_SECONDS
    while (leader := wire.leader_number(endpoints)) is None:
        if time.monotonic() > deadline:
            sys.exit("the ensemble has no leader")
        time.sleep(0.1)
    return leader


def main(endpoint_list: str, command: str, path: str = "/") -> None:
    endpoints = endpoint_list.split(",")
    leader = wait_for_leader(endpoints)
    if command == "leader":
        print(leader)
        return
    with closing(wire.Session(endpoints[leader - 1])) as session:
        try:
            if command == "get":
                print(session.get(path))
            elif command == "acl":
                print(*session.acl(path))
            elif command == "origin":
                print(*session.origin(path))
            else:
                print(*session.children(path))
        except wire.ServerError as error:
            print("error", error)


if __name__ == "__main__":
    main(*sys.argv[1:])
