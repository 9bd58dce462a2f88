"""Settings of the HTTP API and the dashboard."""

from __future__ import annotations

from pydantic import BaseModel, ConfigDict, Field


class ApiLimits(BaseModel):
    """The ``[api]`` table of the settings file."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    requests_per_second: float = Field(default=50.0, gt=0, le=1e6, description="Rate limit per token.")
    burst: int = Field(default=200, ge=1, le=10**6, description="Number of requests allowed in a burst.")
    failed_logins_per_minute: float = Field(default=30.0, gt=0, le=1e6, description="Limit per client address.")
    session_hours: float = Field(default=8.0, gt=0, le=24 * 30, description="Lifetime of a dashboard session.")
    secure_cookies: bool = Field(default=False, description="Mark cookies as Secure. Use this behind a TLS proxy.")
    hsts_seconds: int = Field(default=0, ge=0, le=2 * 366 * 86_400, description="HSTS max-age; 0 disables HSTS.")
    max_body_bytes: int = Field(default=512 * 1024, ge=1024, le=16 * 1024**2, description="Maximum request body size.")
    body_seconds: float = Field(default=30.0, gt=0, le=3600, description="Timeout for receiving a request body.")
    max_streams: int = Field(default=100, ge=1, le=10_000, description="Maximum number of open event streams.")
    max_streams_each: int = Field(default=60, ge=1, le=10_000, description="Maximum open event streams per token.")
    stream_poll_seconds: float = Field(default=0.25, gt=0, le=60, description="Polling interval for new events.")
    stream_send_seconds: float = Field(default=30.0, gt=0, le=3600, description="Timeout for sending to a slow client.")
    max_audits: int = Field(default=3, ge=1, le=100, description="Maximum number of concurrent audits.")
    max_audits_each: int = Field(default=2, ge=1, le=100, description="Maximum concurrent audits per token.")
    audit_seconds: float = Field(default=900.0, gt=0, le=86_400, description="Timeout for an audit.")
    max_export_bytes: int = Field(default=20 * 1024**3, ge=1, description="Maximum disk space for one export.")
    cors_origins: tuple[str, ...] = Field(default=(), description="Origins that may send cross-origin GET requests.")
    host_names: tuple[str, ...] = Field(default=(), description="Accepted values of the Host header; any if empty.")
