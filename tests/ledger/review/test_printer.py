"""Long lines of a review are wrapped."""

from io import StringIO

from rich.console import Console
from rich.text import Text

from ledger.review.printer import Printer


def test_nested_line_keeps_its_indentation_when_wrapped() -> None:
    output = StringIO()
    printer = Printer(Console(file=output, width=20))
    printer.add_line(Text("  * 3 hosts: sw1, sw2, sw3"), indent=2)
    printer.flush()
    assert output.getvalue().splitlines() == ["    * 3 hosts: sw1,", "    sw2, sw3"]
