"""The queries of the SQL reference, by the question that each answers."""

import re

from scripts.paths import ROOT

PAGE = (ROOT / "docs/reference/sql.md").read_text(encoding="utf-8")
QUERIES = dict(re.findall(r"^### ([^\n]+\?)\n.*?```sql\n(.*?)```", PAGE, re.MULTILINE | re.DOTALL))
DAILY = "What was applied and what failed on each of the last 30 days?"
