"""The writer, and the worker that serves it: Kafka, schedules, Proposed Changes and notifications."""
