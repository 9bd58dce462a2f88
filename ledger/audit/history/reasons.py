"""Build the pattern that ``history --reason`` uses to search for text, such as a ticket number.

The search ignores case and matches only whole words. ``CHG-1234`` matches "Rollback of chg-1234, part 2", but not
"CHG-12345". The SQL equivalent is ``reason ~* '\\mCHG-1234\\M'``.
"""

import re

from ledger.core.errors import UsageError

MAX_REASON_LENGTH = 200

_WORD_CHARACTER = "[A-Za-z0-9_]"


def parse_reason(text: str) -> str:
    """Return the text to look for, without the spaces around it. Raise ``UsageError`` if it cannot be looked for."""
    reason = text.strip()
    if not reason or len(reason) > MAX_REASON_LENGTH or not reason.isprintable():
        raise UsageError(
            f"The reason to look for must have 1 to {MAX_REASON_LENGTH} printable characters.",
            next_action="give a ticket or a few words, such as CHG-1234",
        )
    return reason


def build_reason_pattern(reason: str) -> str:
    """Return the regular expression for a reason. It means the same to Python and to PostgreSQL in any locale."""
    pattern = ""
    for character in reason:
        cases = {case for case in (character, character.lower(), character.upper()) if len(case) == 1}
        if len(cases) > 1:
            pattern += f"[{''.join(sorted(cases))}]"
        else:
            pattern += re.escape(character)
    if re.fullmatch(_WORD_CHARACTER, reason[0]):
        pattern = f"(?<!{_WORD_CHARACTER}){pattern}"
    if re.fullmatch(_WORD_CHARACTER, reason[-1]):
        pattern = f"{pattern}(?!{_WORD_CHARACTER})"
    return pattern
