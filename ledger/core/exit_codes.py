"""Exit codes of the command line."""

from enum import IntEnum


class ExitCode(IntEnum):
    """The exit status of an ``apply-ledger`` command."""

    DONE = 0
    ERROR = 1
    CHANGES_PRESENT = 2
    REFUSED = 3
    STOPPED_UNWRITTEN = 4
    STOPPED_MAYBE_WRITTEN = 5
    STALE = 6
    APPROVAL_MISSING = 7
    BUSY = 8
    TAMPERED = 9
    USAGE = 64
    INTERRUPTED = 130
    BROKEN_PIPE = 141


EXIT_CODE_DESCRIPTIONS: dict[ExitCode, str] = {
    ExitCode.DONE: "done",
    ExitCode.ERROR: "configuration, database or file error, or an unknown run, object or token; this code does not "
    "tell you whether Infrahub was changed",
    ExitCode.CHANGES_PRESENT: "changes are present (only with --detailed-exitcode)",
    ExitCode.REFUSED: "the run or command was refused before this attempt wrote anything",
    ExitCode.STOPPED_UNWRITTEN: "stopped; the failing operation is proven to have written nothing",
    ExitCode.STOPPED_MAYBE_WRITTEN: "stopped; the failing operation may have written to Infrahub. A sync also exits"
    " with this code if a failed write is still unresolved",
    ExitCode.STALE: "the plan is out of date, or differs from the plan that was reviewed",
    ExitCode.APPROVAL_MISSING: "the plan is waiting for approval or confirmation",
    ExitCode.BUSY: "temporary failure: another process holds the lease (an exclusive lock), the destination is "
    "frozen, a service is unreachable, or a timeout expired; try again",
    ExitCode.TAMPERED: "verification failed: the ledger was altered, is incomplete, or was restored from an older copy",
    ExitCode.USAGE: "invalid command-line usage",
    ExitCode.INTERRUPTED: "interrupted by a signal, or stopped by another user; the run records who and why",
    ExitCode.BROKEN_PIPE: "stdout was closed early, for example by head; this code does not tell you "
    "whether the run succeeded",
}
