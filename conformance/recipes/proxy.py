"""TCP proxies between one client and the nodes, which can cut or stall its traffic."""

import socket
import threading
from contextlib import suppress

from harness import wire
from harness.ports import HOST


class ClientNetwork:
    def __init__(self, endpoints: list[str]) -> None:
        self.is_isolated = False
        self.lock = threading.Lock()
        self.sockets: set[socket.socket] = set()
        self.endpoints = ",".join(self.listen(endpoint) for endpoint in endpoints)

    def listen(self, endpoint: str) -> str:
        listener = socket.create_server((HOST, 0))

        def accept() -> None:
            while True:
                arguments = (listener.accept()[0], endpoint)
                threading.Thread(target=self.relay, args=arguments, daemon=True).start()

        threading.Thread(target=accept, daemon=True).start()
        return f"{HOST}:{listener.getsockname()[1]}"

    def relay(self, client: socket.socket, endpoint: str) -> None:
        with client, socket.socket() as server:
            if server.connect_ex(wire.address(endpoint)) != 0:
                return
            with self.lock:
                self.sockets |= {client, server}
            replies = threading.Thread(
                target=self.copy, args=(server, client), daemon=True
            )
            replies.start()
            self.copy(client, server)
            replies.join()
            with self.lock:
                self.sockets -= {client, server}

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                if not self.is_isolated:
                    sink.sendall(data)
        if not self.is_isolated:
            with suppress(OSError):
                sink.shutdown(socket.SHUT_RDWR)

    def cut(self) -> None:
        """Closes all connections. Both ends notice at once."""
        with self.lock:
            for sock in self.sockets:
                with suppress(OSError):
                    sock.shutdown(socket.SHUT_RDWR)

    def isolate(self) -> None:
        """Drops all traffic. Both ends notice only by their timeouts."""
        self.is_isolated = True

    def heal(self) -> None:
        # A connection that has lost data cannot continue.
        self.cut()
        self.is_isolated = False
