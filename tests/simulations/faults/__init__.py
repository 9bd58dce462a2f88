"""Tests that kill and freeze real writer processes, and the crash campaign."""
