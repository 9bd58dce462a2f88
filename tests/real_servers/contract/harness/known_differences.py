"""The complete list of accepted differences between a real server and the sandbox."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class KnownDifference:
    """A path prefix in the transcript of a case that may differ, and the reason."""

    case: str
    where: str
    reason: str

    def covers(self, case: str, where: str) -> bool:
        """Return whether this entry covers a difference at ``where``."""
        return case == self.case and f"{where}/".startswith(f"{self.where}/")


_NO_METADATA = "The sandbox does not store owners, sources or protection flags. Lineage is tested on a real server."
_NO_COMPUTATION = "Computed attributes stay null in the sandbox. Plans never write them."
_LIST_NULL = "Infrahub's null filter misses a list that was set to null. apply-ledger does not filter on lists."

KNOWN_DIFFERENCES: tuple[KnownDifference, ...] = (
    KnownDifference(
        "document/protected-value", "/3/answer/data/ProbeTag/edges/0/node/description/is_protected", _NO_METADATA
    ),
    KnownDifference("one/peer-unknown-owner", "/5/answer/data/ProbeDevice/edges/0/node/backup/node", _NO_METADATA),
    KnownDifference(
        "document/computed-value-in-the-answer", "/1/answer/data/ProbeDeviceUpsert/object/title", _NO_COMPUTATION
    ),
    KnownDifference(
        "document/computed-value-in-the-answer", "/2/answer/data/ProbeDevice/edges/0/node/title", _NO_COMPUTATION
    ),
    KnownDifference("null/entries-with-default", "/3/answer/data/ProbeDefault", _LIST_NULL),
    KnownDifference("null/entries-without-default", "/3/answer/data/ProbeValue", _LIST_NULL),
)
