"""An in-process S3-compatible server."""

from __future__ import annotations

import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass

import httpx

from ledger.plan.remote import ObjectStore

KEYS = {"AWS_ACCESS_KEY_ID": "AKIATESTTESTTESTTEST", "AWS_SECRET_ACCESS_KEY": "canary-7c1e-object-store-secret"}


@dataclass(frozen=True)
class S3Server:
    """A running server. Each test creates its own bucket."""

    url: str

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that configure a client."""
        return {
            **KEYS,
            "AWS_ENDPOINT_URL": self.url,
            "AWS_DEFAULT_REGION": "us-east-1",
            "AWS_EC2_METADATA_DISABLED": "true",
        }

    def new_store(self, prefix: str = "") -> ObjectStore:
        """Return a store backed by a new bucket."""
        bucket = f"runs-{uuid.uuid4().hex[:12]}"
        self.call("PUT", bucket)
        return ObjectStore.from_url(f"s3://{bucket}/{prefix}")

    def call(self, method: str, key: str, content: bytes | None = None) -> bytes:
        """Send a raw request for ``bucket/key`` and return the response body."""
        response = httpx.request(method, f"{self.url}/{key}", content=content, trust_env=False, timeout=120)
        response.raise_for_status()
        return response.content


@contextmanager
def s3_server() -> Iterator[S3Server]:
    """Run a server on a free loopback port."""
    from moto.server import ThreadedMotoServer  # The import takes a second, and every worker collects this module.

    server = ThreadedMotoServer(ip_address="127.0.0.1", port=0, verbose=False)
    server.start()
    try:
        host, port = server.get_host_and_port()
        yield S3Server(f"http://{host}:{port}")
    finally:
        server.stop()
