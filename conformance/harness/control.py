"""Lets a suite stop and start nodes: `control.py SOCKET VERB NODE`.

The harness stays the parent of all nodes, so it notices crashes and leaves no process
behind. This file is its client, and a suite gets the command line in SERVER_CTL.
"""

import socket
import sys


def main(socket_path: str, verb: str, node: str) -> int:
    with socket.socket(socket.AF_UNIX) as connection:
        connection.connect(socket_path)
        connection.sendall(f"{verb} {node}\n".encode())
        reply = connection.makefile().read()
    if reply != "ok":
        print(f"cannot {verb} node {node}: {reply}", file=sys.stderr)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
