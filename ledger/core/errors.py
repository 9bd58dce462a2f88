"""Base classes of all expected errors.

An error has a one-sentence ``message``, a ``next_action`` and three details: what was checked, what was expected and
what was found (G11). None of them may contain a secret (G12): name a credential or a Password field, never its value.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, ClassVar

from pydantic import AfterValidator, BaseModel, ConfigDict, Field

from ledger.core.exit_codes import ExitCode
from ledger.core.text import sanitize_message

SafeText = Annotated[str, AfterValidator(sanitize_message)]
"""Text that is escaped for a terminal, limited in length and free of URL credentials."""

MAX_LISTED_FINDINGS = 100
"""Number of findings that the text of an error group lists."""

_DESCRIPTIONS: dict[str, str] = {}
"""The first docstring line of each error class, by code."""


def format_sentence(text: str) -> str:
    """Return ``text`` with a capital first letter and a full stop."""
    return text[:1].upper() + text[1:] + ("" if text.endswith((".", "?")) else ".")


class Finding(BaseModel):
    """One problem, as displayed and as stored in ``plan.refused``.

    ``name`` is the error's code. ``message`` is never serialized, because the keys of hashed events are fixed.
    """

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True)

    name: str
    message: SafeText = Field(default="", exclude=True)
    checked: SafeText
    expected: SafeText
    found: SafeText
    next_action: SafeText

    @property
    def summary(self) -> str:
        """The message or, for a finding read from the ledger, the general description of its code."""
        return self.message or _DESCRIPTIONS.get(self.name) or f"The check of {self.checked} failed."

    def __str__(self) -> str:
        details = f"{self.name}: {self.checked}: expected {self.expected}, found {self.found}"
        return f"{self.summary} {format_sentence(self.next_action)} ({details})"


class ApplyLedgerError(Exception):
    """Base class of all errors that apply-ledger raises on purpose.

    Attributes:
        code: A stable identifier, stored in events and returned by the HTTP API. It defaults to the class name, so
            a renamed class must set ``code`` to its previous name.
        exit_code: The exit status of a command that fails with this error.
        message: One sentence that states the problem.
        checked: What was checked.
        expected: What the check expected.
        found: What the check found.
        next_action: What the user should do.
    """

    code: ClassVar[str] = "ApplyLedgerError"
    exit_code: ClassVar[ExitCode] = ExitCode.ERROR

    def __init_subclass__(cls) -> None:
        cls.code = vars(cls).get("code", cls.__name__)
        _DESCRIPTIONS[cls.code] = (cls.__doc__ or "").partition("\n")[0]

    def __init__(
        self,
        message: str,
        *,
        checked: str,
        expected: str,
        found: str,
        next_action: str,
        findings: Sequence[Finding] = (),
    ) -> None:
        self._findings = tuple(findings)
        self.message = sanitize_message(message)
        self.checked = sanitize_message(checked)
        self.expected = sanitize_message(expected)
        self.found = sanitize_message(found)
        self.next_action = sanitize_message(next_action)
        details = f"{self.checked}: expected {self.expected}, found {self.found}"
        super().__init__(f"{self.message} {format_sentence(self.next_action)} ({details})")

    @property
    def findings(self) -> tuple[Finding, ...]:
        """The problems behind this error: the given ones, or else the error itself."""
        return self._findings or (
            Finding(
                name=self.code,
                message=self.message,
                checked=self.checked,
                expected=self.expected,
                found=self.found,
                next_action=self.next_action,
            ),
        )


class ErrorGroup(ApplyLedgerError):
    """One or more checks failed.

    A group reports every problem of one attempt together (G11).
    """

    code = "RefusalGroup"
    exit_code: ClassVar[ExitCode] = ExitCode.REFUSED

    def __init__(self, message: str, *, checked: str, findings: Sequence[Finding], next_action: str) -> None:
        if not findings:
            raise ValueError("an error group needs at least one finding")
        super().__init__(
            message,
            checked=checked,
            expected="no findings",
            found=f"{len(findings)} finding{'s' if len(findings) != 1 else ''}",
            next_action=next_action,
            findings=findings,
        )

    def __str__(self) -> str:
        lines = [f"{self.message} {format_sentence(self.next_action)} ({self.checked}: {self.found})"]
        lines += [f"  - {finding}" for finding in self._findings[:MAX_LISTED_FINDINGS]]
        omitted = len(self._findings) - MAX_LISTED_FINDINGS
        return "\n".join([*lines, f"  and {omitted:,} more"] if omitted > 0 else lines)


class UsageError(ApplyLedgerError):
    """The options of a command conflict or are incomplete."""

    exit_code: ClassVar[ExitCode] = ExitCode.USAGE


class SecretInTextError(UsageError):
    """A reason or an actor contains a known token or password."""

    code = "SecretInWordsError"


class ConfigurationError(ApplyLedgerError):
    """A configuration file, environment variable or option has an invalid value."""


def get_error_code(error: BaseException) -> str:
    """Return the stable code of an expected error, or the class name of any other exception."""
    return error.code if isinstance(error, ApplyLedgerError) else type(error).__name__
