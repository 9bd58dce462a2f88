"""Process plumbing: event loop, cancellation, tracing, TLS and HTTP serving."""
