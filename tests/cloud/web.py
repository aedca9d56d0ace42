"""HTTP on loopback, and the relay for a browser outside the namespace."""

import json
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from typing import Any
from urllib.parse import parse_qs

Json = dict[str, Any]


@dataclass
class Request:
    method: str
    target: str
    headers: Message
    body: bytes

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]

    @property
    def query(self) -> dict[str, list[str]]:
        return parse_qs(self.target.partition("?")[2], keep_blank_values=True)


@dataclass
class Reply:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


def json_reply(status: int, body: Json | None) -> Reply:
    return Reply(status) if body is None else Reply(status, json.dumps(body).encode(), {"Content-Type": "application/json"})


def serve(answer: Callable[[Request], Reply | None]) -> str:
    """Returns the URL. An answer of None closes the connection."""

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"
        disable_nagle_algorithm = True

        def respond(self) -> None:
            reply = answer(Request(self.command, self.path, self.headers, self.rfile.read(int(self.headers.get("Content-Length", 0)))))
            if reply is None:
                self.close_connection = True
                return
            self.send_response_only(reply.status)
            for name, value in (reply.headers | {"Date": self.date_time_string(), "Content-Length": str(len(reply.body))}).items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(reply.body)

        def handle(self) -> None:
            with suppress(ConnectionError):
                super().handle()

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = respond

    ThreadingHTTPServer.request_queue_size = 128
    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    Thread(target=server.serve_forever, daemon=True).start()
    return f"http://127.0.0.1:{server.server_port}"


def forward(listener: socket.socket, port: int) -> None:
    def copy(source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    def relay(outer: socket.socket) -> None:
        with outer, suppress(OSError), socket.create_connection(("127.0.0.1", port)) as inner:
            back = Thread(target=copy, args=(inner, outer), daemon=True)
            back.start()
            copy(outer, inner)
            back.join()

    def accept() -> None:
        while True:
            Thread(target=relay, args=(listener.accept()[0],), daemon=True).start()

    Thread(target=accept, daemon=True).start()
