"""Signed checkpoints and inclusion proofs."""
