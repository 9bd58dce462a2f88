"""A mail server that keeps what it receives."""

import email
from collections import defaultdict
from email.utils import parseaddr
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from typing import Self


class MailServer(ThreadingTCPServer):
    """Adds the subject of each mail to the ``inboxes`` of its recipients, and turns the ``refused`` addresses down."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"mailto://127.0.0.1:{self.server_address[1]}?from=ledger@example.com"
        self.inboxes: defaultdict[str, list[str]] = defaultdict(list)
        self.refused: set[str] = set()

    def __enter__(self) -> Self:
        Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self.shutdown()
        self.server_close()


class _Handler(StreamRequestHandler):
    server: MailServer

    def handle(self) -> None:
        addresses = []
        self._reply("220 ready")
        for line in self.rfile:
            command = line[:4].upper()
            if command == b"RCPT":
                _, address = parseaddr(line.decode().partition(":")[2].strip())
                if address in self.server.refused:
                    self._reply("550 no such mailbox")
                    continue
                addresses.append(address)
            elif command == b"DATA":
                self._reply("354 go on")
                message = email.message_from_bytes(b"".join(iter(self.rfile.readline, b".\r\n")))
                for address in addresses:
                    self.server.inboxes[address].append(message["Subject"])
                addresses = []
            self._reply("221 bye" if command == b"QUIT" else "250 ok")

    def _reply(self, line: str) -> None:
        self.wfile.write(f"{line}\r\n".encode())
