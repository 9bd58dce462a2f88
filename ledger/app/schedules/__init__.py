"""Scheduled syncs, the status of all syncs, and the retention of run directories."""
