"""Remove sample values from the comments of a generated configuration, because the values may be secrets.

Releases up to 0.9.0 quoted values of unmapped columns in two types of comment:

    #   Login: "admin / sesame"
    # pin is not mapped to pin: the schema refuses 3 values, such as 'sesame'.

Only the value is removed, because the user may have moved the comment, indented it or added a note. A description such
as ``(empty)`` or ``(hidden)`` reveals no value, so it is kept.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

_EXAMPLE = r'(?:"(?:[^"\\\n]|\\.)*"|-?\d[\d.eE+-]*|true|false)'
_COLUMN_WITH_EXAMPLE = re.compile(rf"#   (.+?): {_EXAMPLE}(?=\s|$)")
_UNMAPPED_LIST = re.compile(r"# Not mapped\. To take one.*(?:\n *#   .*)+")

# A long comment was wrapped at any place, even inside a value.
_WRAP = r"\n *# "
_SPACE = rf"(?: |{_WRAP})"
_ESCAPE = rf"\\(?:{_WRAP})?."
_QUOTED = rf"""'(?:[^'\\\n]|{_ESCAPE}|{_WRAP})*'|"(?:[^"\\\n]|{_ESCAPE}|{_WRAP})*\""""
_REFUSAL = _SPACE.join(["the", "schema", "refuses", r"[\d,]+", "values?"])
_REFUSED_VALUE = re.compile(rf"""({_REFUSAL}),{_SPACE}such{_SPACE}as(?:{_QUOTED}|[^'"\n]|{_WRAP})+?\.(?=\s|$)""")


def list_quoted_columns(configuration: str, base: str) -> list[str]:
    """Return the columns that ``init`` gave an example. ``base`` is the lock's copy of the file, and may be empty."""
    generated = base or "\n".join(_UNMAPPED_LIST.findall(configuration))
    return _COLUMN_WITH_EXAMPLE.findall(generated)


def remove_examples(configuration: str, columns: Iterable[str]) -> str:
    """Return the text of a configuration without the examples of some columns, and without those of refused values."""
    for column in columns:
        configuration = re.sub(rf"(# +{re.escape(column)}): {_EXAMPLE}(?![\w:])", r"\1", configuration)
    return _REFUSED_VALUE.sub(r"\1.", configuration)
