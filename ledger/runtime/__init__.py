"""Process plumbing: cancellation, resource limits, tracing, TLS and HTTP serving."""
