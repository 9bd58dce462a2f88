"""Record who performed an action (the *principal*), and how that identity was verified (ADR 0052).

Commands and events record a principal as fields of their body::

    {"actor": "ada", "proof": "token", "via": "5f0c9d1e2b3a4c6d", "reason": "CHG-1007"}

This principal is displayed as ``ada (token)``. Nobody can imitate the label by passing the same text to ``--actor``,
because that name would be displayed as ``"ada (token)" (unverified user)``.
"""

import re
import unicodedata
from collections.abc import Iterable, Mapping
from typing import Any, Literal

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.text import shorten_text

Proof = Literal["sign_in", "token", "database_login", "claim"]

_LABELS: Mapping[Proof, str] = {
    "sign_in": "signed in",
    "token": "token",
    "database_login": "database login",
    "claim": "unverified user",
}
_MAX_SHOWN_LENGTH = 64
_PLAIN_NAME = re.compile(r"[\w.@+' -]+")
_NAME_WITH_TOKEN = re.compile(r"(.*) \(token ([0-9a-f]{16})\)")


class Principal(BaseModel):
    """The person or program behind a command or a decision."""

    model_config = ConfigDict(extra="forbid", frozen=True)

    name: str
    proof: Proof = Field(
        default="claim", description="How the name was verified. `claim` means that the name is unverified."
    )
    via: str | None = Field(
        default=None,
        description="The origin of the name: a token ID, a database login, or the location of a Kafka message.",
    )
    subject: str | None = Field(
        default=None,
        description="The permanent ID of a person who signed in, as `ISSUER#SUBJECT` from the identity provider. "
        "The ID stays the same if the person's name changes.",
    )

    @property
    def is_proven(self) -> bool:
        """Whether a credential vouches for the name."""
        return self.proof != "claim"

    def is_same_person(self, other: Principal) -> bool:
        """Return whether the subjects or the names match. Such a pair cannot be committer and approver."""
        if self.subject is not None and self.subject == other.subject:
            return True
        return _normalise_name(self.name) == _normalise_name(other.name)

    def to_fields(self) -> dict[str, Any]:
        """Return the fields that record this principal in a body."""
        return {"actor": self.name} | self.model_dump(exclude={"name"}, exclude_none=True)

    def __str__(self) -> str:
        """Return the name with its proof. An unusual name is quoted, so that no part of it can pass for a proof."""
        name = shorten_text(self.name, _MAX_SHOWN_LENGTH)
        if not _PLAIN_NAME.fullmatch(name):
            name = '"' + name.replace('"', r"\"") + '"'
        return f"{name} ({_LABELS[self.proof]})"


# Only a login with the writer's role can record these two.
WRITER = Principal(name="writer", proof="database_login")
SCHEDULER = Principal(name="scheduler", proof="database_login")


class ProofFields(BaseModel):
    """The fields that accompany the ``actor`` of a body. An old body has none of them."""

    proof: Proof | None = Field(default=None, exclude_if=lambda value: value is None)
    via: str | None = Field(default=None, exclude_if=lambda value: value is None)
    subject: str | None = Field(default=None, exclude_if=lambda value: value is None)

    @property
    def principal(self) -> Principal:
        """Who acted. The name is empty if the body has no actor."""
        return read_principal(dict(self))


def read_principal(body: Mapping[str, Any]) -> Principal:
    """Return the principal that a command or event of any version records.

    Raises:
        pydantic.ValidationError: The fields are malformed.
    """
    name = str(body.get("actor") or "")
    if body.get("proof") is not None:
        return Principal(name=name, proof=body["proof"], via=body.get("via"), subject=body.get("subject"))
    return _infer_principal(name, body)


def list_distinct(principals: Iterable[Principal]) -> list[Principal]:
    """Return the first mention of each principal. As in the SQL function ``merge_people``, ``via`` may differ."""
    first_mentions: dict[tuple[str, Proof, str | None], Principal] = {}
    for principal in principals:
        first_mentions.setdefault((principal.name, principal.proof, principal.subject), principal)
    return list(first_mentions.values())


def join_principals(principals: Iterable[Principal]) -> str:
    """Return some principals as one text. A name that contains a comma is quoted, so it cannot pass for two."""
    return ", ".join(str(principal) for principal in principals)


def _infer_principal(name: str, body: Mapping[str, Any]) -> Principal:
    """Return the principal of a body without a ``proof``.

    Version 0.3.0 recorded none, but vouched for an approver, and for a commit through the API or by the scheduler.
    """
    if body.get("token_id") is not None:
        return Principal(name=name, proof="token", via=body["token_id"])
    if not body.get("authenticated"):
        return Principal(name=name)
    if match := _NAME_WITH_TOKEN.fullmatch(name):
        return Principal(name=match[1], proof="token", via=match[2])
    return Principal(name=name, proof="database_login")


def _normalise_name(name: str) -> bytes:
    """Mirror the SQL function ``normalise_name``, which changes the case of ASCII letters only."""
    return unicodedata.normalize("NFKC", name).strip(" ").encode().lower()
