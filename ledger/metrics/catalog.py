"""All metric declarations. ``docs/reference/metrics.md`` is generated from them."""

from __future__ import annotations

from ledger.metrics.declarations import Kind, Label, Metric, Process

WORK, SERVE = (Process.WORK,), (Process.SERVE,)
BOTH = (Process.WORK, Process.SERVE)

URL = Label("url", "the URLs of registered destinations")
BRANCH = Label("branch", "the branches of registered destinations")
PART = Label(
    "part",
    "the parts of the service",
    ("writers", "sharing", "checkpoints", "intake", "relay", "notifications", "dashboard", "database", "status"),
)
MESSAGE_OUTCOME = Label("outcome", "message outcomes", ("taken", "repeated", "refused"))
OPERATION_OUTCOME = Label("outcome", "operation outcomes", ("applied", "skipped", "failed", "unknown"))
ENDING = Label("ending", "how a run ended", ("applied", "failed", "interrupted", "stopped", "refused"))
PROGRESS = Label("which", "which operations are counted", ("done", "total"))
PROJECTION = Label("projection", "projection names")
VERSION = Label("version", "the running version")
METHOD = Label("method", "the HTTP methods of the API, and `other`")
ADDRESS = Label("address", "the routes of the API, with placeholders instead of values, and `none`")
STATUS = Label("status", "HTTP status codes")
AUDIT_RESULT = Label("how", "`done`, or the code of the error that ended the audit")
SYNC = Label("sync", "the names of syncs")
SYNC_STATE = Label("state", "the states that `apply-ledger syncs` shows")

BINDING = (URL, BRANCH)

BUILD_INFO = Metric(
    "apply_ledger_build_info", Kind.GAUGE, "Always 1; the label is the version of the program.", BOTH, (VERSION,)
)

# Ledger state, read from the database
DATABASE_UP = Metric(
    "apply_ledger_database_up",
    Kind.GAUGE,
    "1 if the last database query succeeded. If it failed, the ledger state metrics are absent.",
    BOTH,
)
HEAD_POSITION = Metric(
    "apply_ledger_head_position", Kind.GAUGE, "Position of the last event of a destination's log.", BOTH, BINDING
)
OPEN_COMMANDS = Metric(
    "apply_ledger_open_commands",
    Kind.GAUGE,
    "Commands (commit, resume, stop) that have not completed.",
    BOTH,
    BINDING,
)
OLDEST_OPEN_COMMAND = Metric(
    "apply_ledger_oldest_open_command_age_seconds",
    Kind.GAUGE,
    "Age of the oldest open command in seconds; 0 if there is none.",
    BOTH,
    BINDING,
)
CHECKPOINT_POSITION = Metric(
    "apply_ledger_checkpoint_position",
    Kind.GAUGE,
    "Position of the event that records the newest checkpoint; 0 if there is none.",
    BOTH,
    BINDING,
)
CHECKPOINT_AGE = Metric(
    "apply_ledger_checkpoint_age_seconds",
    Kind.GAUGE,
    "Seconds since the newest checkpoint was recorded; no series if there is none.",
    BOTH,
    BINDING,
)
OPEN_CONFLICTS = Metric(
    "apply_ledger_open_conflicts",
    Kind.GAUGE,
    "Values on which a source disagrees with the field's owner, and no precedence decides.",
    BOTH,
    BINDING,
)
SYNC_LAST_SUCCESS = Metric(
    "apply_ledger_sync_last_success_timestamp_seconds",
    Kind.GAUGE,
    "Unix time of a sync's last successful pass, or 0 if there was none.",
    BOTH,
    (*BINDING, SYNC),
)
SYNC_STATES = Metric(
    "apply_ledger_sync_state", Kind.GAUGE, "1 for the current state of a sync.", BOTH, (*BINDING, SYNC, SYNC_STATE)
)
PROJECTION_LAG = Metric(
    "apply_ledger_projection_lag_events",
    Kind.GAUGE,
    "Events that a projection has not processed yet.",
    SERVE,
    (*BINDING, PROJECTION),
)

# Writers
LEASE_HELD = Metric(
    "apply_ledger_lease_held", Kind.GAUGE, "1 while this process is the writer of a destination.", WORK, BINDING
)
RUN_OPERATIONS = Metric(
    "apply_ledger_run_operations",
    Kind.GAUGE,
    "Completed and total operations of this process's current or last run.",
    WORK,
    (*BINDING, PROGRESS),
)
SETTLING = Metric(
    "apply_ledger_settling_seconds",
    Kind.GAUGE,
    "Initial length of the current settle period in seconds; 0 if there is none.",
    WORK,
    BINDING,
)
OPERATIONS = Metric(
    "apply_ledger_operations",
    Kind.COUNTER,
    "Operation outcomes recorded by this process.",
    WORK,
    (*BINDING, OPERATION_OUTCOME),
)
DELETED_OBJECTS = Metric(
    "apply_ledger_deleted_objects", Kind.COUNTER, "Objects that this process deleted, cascades included.", WORK, BINDING
)
RUNS = Metric(
    "apply_ledger_runs",
    Kind.COUNTER,
    "Runs ended by this process, by final state.",
    WORK,
    (*BINDING, ENDING),
)

# Kafka
INTAKE_MESSAGES = Metric(
    "apply_ledger_intake_messages",
    Kind.COUNTER,
    "Messages consumed from the commit topic.",
    WORK,
    (MESSAGE_OUTCOME,),
)
RELAY_EVENTS = Metric("apply_ledger_relay_events", Kind.COUNTER, "Events that the brokers acknowledged.", WORK, BINDING)
RELAY_POSITION = Metric(
    "apply_ledger_relay_position",
    Kind.GAUGE,
    "Last position that this process relayed to the event topic.",
    WORK,
    BINDING,
)

# Service
PART_UP = Metric("apply_ledger_part_up", Kind.GAUGE, "1 while a service component is running.", WORK, (PART,))
PART_RESTARTS = Metric(
    "apply_ledger_part_restarts",
    Kind.COUNTER,
    "Restarts of a service component after a database or broker outage.",
    WORK,
    (PART,),
)

# HTTP API
HTTP_REQUESTS = Metric(
    "apply_ledger_http_requests",
    Kind.COUNTER,
    "HTTP requests, by route and status.",
    SERVE,
    (METHOD, ADDRESS, STATUS),
)
HTTP_SECONDS = Metric(
    "apply_ledger_http_request_seconds",
    Kind.HISTOGRAM,
    "HTTP request duration in seconds, excluding streams.",
    SERVE,
    (METHOD, ADDRESS),
    buckets=(0.005, 0.01, 0.025, 0.05, 0.1, 0.2, 0.5, 1.0, 2.5, 10.0),
)
AUTHENTICATION_FAILURES = Metric(
    "apply_ledger_authentication_failures",
    Kind.COUNTER,
    "Requests with a token that is unknown, expired or revoked.",
    SERVE,
)
RATE_LIMITED = Metric("apply_ledger_rate_limited_requests", Kind.COUNTER, "Requests rejected by the rate limit.", SERVE)
EVENT_STREAMS = Metric("apply_ledger_event_streams", Kind.GAUGE, "Open event streams.", SERVE)
STREAMED_EVENTS = Metric("apply_ledger_streamed_events", Kind.COUNTER, "Events sent to event streams.", SERVE)
SLOW_READERS = Metric(
    "apply_ledger_slow_stream_readers",
    Kind.COUNTER,
    "Responses aborted because the client read too slowly.",
    SERVE,
)
AUDITS = Metric("apply_ledger_audits", Kind.GAUGE, "Audits in progress.", SERVE)
ENDED_AUDITS = Metric("apply_ledger_ended_audits", Kind.COUNTER, "Finished audits, by result.", SERVE, (AUDIT_RESULT,))

METRICS = tuple(value for value in list(globals().values()) if isinstance(value, Metric))
"""Every metric that is declared above, in order."""


def get_metrics(process: Process) -> tuple[Metric, ...]:
    """Return the metrics that a process exposes."""
    return tuple(metric for metric in METRICS if process in metric.exposed_by)
