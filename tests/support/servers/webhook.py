"""A receiver for Apprise's JSON notifications."""

import json
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Queue
from threading import Event, Thread
from typing import Any, Self

SECRET = "webhook-secret-7f3a"


class Webhook(ThreadingHTTPServer):
    """Queues each request in ``received``, then responds with ``status`` once ``responding`` is set."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"json://user:{SECRET}@127.0.0.1:{self.server_port}/{SECRET}?rto=60"
        self.received: Queue[dict[str, str]] = Queue()
        self.status = 200
        self.responding = Event()
        self.responding.set()

    def drain(self) -> list[dict[str, str]]:
        """Remove and return the notifications so far. Each has a ``title`` and a ``message``."""
        return [self.received.get() for _ in range(self.received.qsize())]

    def __enter__(self) -> Self:
        Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.responding.set()
        self.shutdown()
        self.server_close()


class _Handler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        self.server.received.put(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
        self.server.responding.wait()
        self.send_response(self.server.status)
        self.end_headers()

    def log_message(self, format: str, *args: Any) -> None:
        """Log nothing, because the path is a secret."""
