"""The settings under which the search runs. Every variant gets every check."""

from dataclasses import dataclass
from typing import Literal

GRACE_DAYS = 7


@dataclass(frozen=True)
class Variant:
    """The approval rules of the sync, and what else decides which changes wait.

    Attributes:
        name: The value of ``RULES`` that selects the variant.
        covered_deletes: Which deletes need an approver, however few they are.
        more_than: The approval rule of that name.
        max_deletes: The setting of that name.
        has_mass_deletes: Whether the sheets are so short that losing an address, or three switches, is a mass delete.
        has_grace_period: Whether the mapping sets ``prune_after``.
    """

    name: str
    covered_deletes: Literal["all", "all but cables", "none"]
    more_than: int | None = None
    max_deletes: int | None = None
    has_mass_deletes: bool = False
    has_grace_period: bool = False

    def build_settings(self) -> list[str]:
        """Return the lines of ``apply-ledger.toml`` that follow the address of the destination."""
        rules = []
        if self.covered_deletes == "all":
            rules.append("deletes = true")
        elif self.covered_deletes == "all but cables":
            rules.append('deletes = { except = ["DcimCable"] }')
        if self.more_than is not None:
            rules.append(f"more_than = {self.more_than}")

        lines = []
        if rules:
            lines.append(f"require_approval = {{ {', '.join(rules)} }}")
        if self.max_deletes is not None:
            lines.append(f"max_deletes = {self.max_deletes}")
        lines += ["[[sync]]", 'config_file = "config.yml"', 'schedule = "*/5 * * * *"', "prune = true"]
        if self.covered_deletes == "none":
            lines.append("deletes_need_approval = false")  # By default, that is a rule too.
        return lines


RECOMMENDED = Variant("recommended", "all", more_than=200)
MORE_THAN = Variant("more_than", "none", more_than=3)
"""Holds the removal of sw1, or of any two switches. sw2 or sw3 alone is below this limit."""
MAX_DELETES = Variant("max_deletes", "all but cables", max_deletes=1)
"""Treats the removal of a cabled switch like the closing of a site."""
MASS_DELETE = Variant("mass_delete", "all", more_than=200, has_mass_deletes=True)
ONLY_MASS_DELETE = Variant("only_mass_delete", "none", has_mass_deletes=True)
"""The person works alone, and never needs a token."""
PRUNE_AFTER = Variant("prune_after", "all but cables", has_mass_deletes=True, has_grace_period=True)
"""What the guide recommends to those who exempt cables. Only the releases of a mass delete wait."""

VARIANTS = {
    each.name: each for each in (RECOMMENDED, MORE_THAN, MAX_DELETES, MASS_DELETE, ONLY_MASS_DELETE, PRUNE_AFTER)
}
