"""A TCP relay that makes a server on this machine seem far away: `delay.py PORT SERVER-PORT ROUND-TRIP-MS`."""

import queue
import socket
import sys
import threading
import time
from contextlib import suppress

# So many pieces are under way in each direction, as in a TCP window.
WINDOW = 64
PIECE = 256 << 10


def carry(source: socket.socket, target: socket.socket, delay: float) -> None:
    pieces = queue.Queue[tuple[float, bytes]](WINDOW)

    def receive() -> None:
        with suppress(OSError):
            while piece := source.recv(PIECE):
                pieces.put((time.monotonic() + delay, piece))
        pieces.put((0, b""))

    threading.Thread(target=receive, daemon=True).start()
    with suppress(OSError):
        while (item := pieces.get())[1]:
            if (wait := item[0] - time.monotonic()) > 0:
                time.sleep(wait)
            target.sendall(item[1])
        target.shutdown(socket.SHUT_WR)


def main() -> None:
    port, server_port, round_trip = map(int, sys.argv[1:])
    with socket.create_server(("127.0.0.1", port)) as listener:
        while True:
            client, server = listener.accept()[0], socket.create_connection(("127.0.0.1", server_port))
            for source, target in ((client, server), (server, client)):
                source.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                threading.Thread(target=carry, args=(source, target, round_trip / 2000), daemon=True).start()


if __name__ == "__main__":
    main()
