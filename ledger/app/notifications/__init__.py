"""Notifications about the plans, runs, conflicts and syncs that need attention."""
