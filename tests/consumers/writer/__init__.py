"""Tests of the writer: admission, the apply loop, the lease, approvals, freshness and deletes."""
