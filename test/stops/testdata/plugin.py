#!/usr/bin/python3
"""The application of application.go in Python. It stops as docs/plugin-protocol.md says."""

import contextlib
import os
import queue
import runpy
import socket
import struct
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Protocol

example = runpy.run_path("ROOT/examples/plugin-python/shout.py")  # it encodes the messages; the test fills in ROOT
grpc, field, parse, log = (example[name] for name in ("grpc", "field", "parse", "log"))
read_frame, write_frame, handler = (example[name] for name in ("read_frame", "write_frame", "handler"))

DATA, END = 0, 1
WORK_TIME, SAVE_TIME = 10, 13
WORK_TIMEOUT, SAVE_TIMEOUT = 30, 10


class Context(Protocol):
    def abort(self, code: object, details: str) -> None: ...


def note(word: str) -> None:
    with open(os.path.join(os.environ["STATE_DIRECTORY"], "journal"), "a") as journal:
        print(word, file=journal)


def await_reset(conn: socket.socket) -> None:
    with contextlib.suppress(OSError):
        while read_frame(conn)[0] in (DATA, END):
            pass


class Application:
    def __init__(self) -> None:
        self.outgoing: queue.Queue[bytes | None] = queue.Queue()
        self.handlers: list[threading.Thread] = []
        self.paths: set[str] = set()
        self.is_draining = False
        self.errors: list[str] = []

    def run(self, requests: Iterator[bytes], context: Context) -> Iterator[bytes]:
        start = parse(parse(next(requests))[1])
        note("started")
        threading.Thread(target=self.receive, args=(requests, start), daemon=True).start()
        yield field(1, b"")  # Ready
        yield field(2, field(1, 1) + field(2, 6) + field(3, 80))  # Open
        while (message := self.outgoing.get()) is not None:
            yield message
        if self.errors:
            context.abort(grpc.StatusCode.UNKNOWN, "; ".join(self.errors))

    def receive(self, requests: Iterator[bytes], start: dict[int, Any]) -> None:
        for request in requests:
            for kind, content in parse(request).items():
                message = parse(content)
                if kind == 3:  # Incoming
                    thread = threading.Thread(target=self.serve, args=(start, message[2]), daemon=True)
                    thread.start()
                    self.handlers.append(thread)
                if kind == 5 and not self.is_draining:  # Drain
                    self.is_draining = True
                    times = (message.get(1, 0) / 1000, message.get(2, 0) / 1000)
                    threading.Thread(target=self.stop, args=times, daemon=True).start()

    def serve(self, start: dict[int, Any], stream: int) -> None:
        with socket.socket(socket.AF_UNIX) as conn, contextlib.suppress(OSError, IndexError):
            conn.connect(start[2].decode())
            conn.sendall(b"OLP1" + start[3] + struct.pack(">BQ", 1, stream))
            read_frame(conn)  # OK
            self.handle(conn, read_frame(conn)[1].split()[1].decode())

    def handle(self, conn: socket.socket, path: str) -> None:
        self.paths.add(path)
        if path == "/fall-ill":
            self.outgoing.put(field(5, field(1, "ill")))  # Health
        elif path != "/":
            note("prepared")
        if path == "/work":
            await_reset(conn)
            time.sleep(WORK_TIME)
            note("worked")
            return

        write_frame(conn, DATA, b"HTTP/1.0 200 OK\r\n\r\n")
        if path == "/stuck-feed":
            threading.Event().wait()
        if path == "/feed":
            await_reset(conn)
        write_frame(conn, END)

    def stop(self, limit: float, grace: float) -> None:
        self.outgoing.put(field(3, field(1, 1)))  # Close
        reset_at = time.monotonic() + limit
        for thread in self.handlers:
            timeout = min(WORK_TIMEOUT, grace - SAVE_TIMEOUT)
            thread.join(max(0, reset_at + timeout - time.monotonic()))
            if thread.is_alive():
                self.errors.append("abandoned 1 running handler")

        log("warn", "saving")
        if "/slow-save" in self.paths:
            time.sleep(SAVE_TIME)
        if "/failed-save" in self.paths:
            self.errors.append("cannot save the notes")
        else:
            note("saved")
        self.outgoing.put(None)


def main() -> None:
    unary, both = grpc.unary_unary_rpc_method_handler, grpc.stream_stream_rpc_method_handler
    plugin = {"Describe": unary(lambda _r, _c: field(1, "app")), "Run": both(Application().run)}
    server = grpc.server(ThreadPoolExecutor(8))
    server.add_generic_rpc_handlers(
        [
            handler(("onelease.plugin.v1.Plugin", plugin)),
            handler(("grpc.health.v1.Health", {"Check": unary(lambda _r, _c: field(1, 1))})),
            handler(("plugin.GRPCController", {"Shutdown": unary(lambda _r, _c: os._exit(0))})),
        ]
    )
    path = os.path.join(os.environ["PLUGIN_UNIX_SOCKET_DIR"], "plugin")
    server.add_insecure_port("unix:" + path)
    server.start()
    print(f"1|1|unix|{path}|grpc|", flush=True)
    server.wait_for_termination()


if __name__ == "__main__":
    main()
