"""Keep transforms from inventing a value for a blank or an invalid cell (ADR 0057).

Jinja was made for web pages, where any output is better than an error. In a source of truth, its defaults would write
values that nobody has entered. This module replaces them::

    Expression            Value     Jinja       Here
    height | int          blank     0           null
    height | int          1,5       0           an error
    height | int(0)       1,5       0           0, because the expression asks for it
    code | lower          null      none        null
    site ~ '/' ~ rack     null      ams/None    an error

A null that is joined into text is never replaced with empty text. The result is often a key, and a different key would
replace the object.

Mappings that ``init`` has generated must keep their meaning. :class:`BlankAwareGenerator` lists the three expressions
that rely on Jinja's defaults.
"""

import math
from collections.abc import Callable, Iterable, Mapping
from functools import wraps
from typing import Any

from jinja2 import nodes, pass_eval_context
from jinja2.compiler import Frame
from jinja2.filters import FILTERS, make_attrgetter
from jinja2.nativetypes import NativeCodeGenerator

from ledger.plan.values import is_blank

_NULL_KEEPING_FILTERS = (
    *("capitalize", "center", "e", "escape", "forceescape", "indent", "lower", "replace", "safe", "string"),
    *("striptags", "title", "trim", "truncate", "upper", "urlencode", "urlize", "wordwrap"),
    *("abs", "round"),  # These often follow ``float``, which turns a blank into null.
)
_NO_DEFAULT: Any = object()


class NotANumberError(ValueError):
    """``int`` or ``float`` has no default for a value. The error does not quote the value, which may be a secret."""


class NullInTextError(ValueError):
    """An expression joins a null into text."""


def join_text(parts: Iterable[Any]) -> str:
    """Return some values as one text, or raise ``NullInTextError``."""
    return "".join(map(str, _require_no_null(parts)))


def apply_modulo(left: Any, right: Any) -> Any:
    """Return ``left % right``. If that formats text, raise ``NullInTextError`` for a null argument."""
    if isinstance(left, str) and not isinstance(right, Mapping):
        _require_no_null(right if isinstance(right, tuple) else [right])
    return left % right


def refuse_null_arguments(format_text: Callable[..., str]) -> Callable[..., str]:
    """Return a version of a formatting function that raises ``NullInTextError`` for a null argument."""

    def format_without_null(*args: Any, **kwargs: Any) -> str:
        _require_no_null([*args, *kwargs.values()])
        return format_text(*args, **kwargs)

    return format_without_null


def _require_no_null(values: Iterable[Any]) -> list[Any]:
    listed = list(values)
    if any(value is None for value in listed):
        raise NullInTextError
    return listed


# Filters


def _convert_to_int(value: Any, default: Any = _NO_DEFAULT, base: int = 10) -> Any:
    return _require_number(value, FILTERS["int"](value, default, base))


def _convert_to_float(value: Any, default: Any = _NO_DEFAULT) -> Any:
    number = FILTERS["float"](value, default)
    if default is _NO_DEFAULT and isinstance(number, float) and not math.isfinite(number):  # Such as the text "NaN".
        raise NotANumberError
    return _require_number(value, number)


def _require_number(value: Any, converted: Any) -> Any:
    if converted is not _NO_DEFAULT:
        return converted
    if is_blank(value):
        return None
    raise NotANumberError


@pass_eval_context
def _join_items(context: nodes.EvalContext, value: Iterable[Any], d: str = "", attribute: Any = None) -> Any:
    """Replace the filter ``join``. The parameters have Jinja's names, because an expression can use them."""
    if attribute is not None:
        value = map(make_attrgetter(context.environment, attribute), value)
    return FILTERS["join"](context, _require_no_null(value), d)


def _keep_null(jinja_filter: Callable[..., Any]) -> Callable[..., Any]:
    value_index = 1 if hasattr(jinja_filter, "jinja_pass_arg") else 0  # Such a filter takes a context first.

    @wraps(jinja_filter)
    def filter_unless_null(*args: Any, **kwargs: Any) -> Any:
        return None if args[value_index] is None else jinja_filter(*args, **kwargs)

    return filter_unless_null


BLANK_AWARE_FILTERS: Mapping[str, Callable[..., Any]] = {
    **{name: _keep_null(FILTERS[name]) for name in _NULL_KEEPING_FILTERS},
    "int": _convert_to_int,
    "float": _convert_to_float,
    "join": _join_items,
    "format": refuse_null_arguments(FILTERS["format"]),
}
"""The replacements for Jinja's own filters, by name."""


# Operators


class BlankAwareGenerator(NativeCodeGenerator):
    """Compiles ``~`` to the environment's ``join_text``, and keeps the meaning of the expressions that ``init`` wrote.

    The syntax trees are shared, so each method compiles a new node instead of changing the one that it is given.
    """

    def visit_Concat(self, node: nodes.Concat, frame: Frame) -> None:  # noqa: N802 - Jinja chooses the name
        """Compile ``a ~ b``, which fails for null.

        The exception is the name of a placeholder, ``Site ~ '/unassigned-floor'``. It is computed for every row, but
        a filter excludes the placeholder of a row without a site, so the result is never written.
        """
        match node.nodes:
            case [_, nodes.Const(value=str(suffix))] if suffix.startswith("/unassigned-"):
                super().visit_Concat(node, frame)
            case parts:
                self.write("environment.join_text(")
                self.visit(nodes.List(parts), frame)
                self.write(")")

    def visit_Filter(self, node: nodes.Filter, frame: Frame) -> None:  # noqa: N802 - as above
        """Compile a filter. ``digits | join | int`` gives 0 if there are no digits, as for a LAG called ``bond``."""
        match node:
            case nodes.Filter(name="int", args=[], kwargs=[], node=nodes.Filter(name="join", args=[]) as joined):
                node = nodes.Filter(nodes.Or(joined, nodes.Const(0)), "int", [], [], None, None, lineno=node.lineno)
        super().visit_Filter(node, frame)

    def visit_Compare(self, node: nodes.Compare, frame: Frame) -> None:  # noqa: N802 - as above
        """Compile a comparison. ``x == x | int`` asks whether x is a whole number, so it is false for other text."""
        match node.ops:
            case [nodes.Operand(op="eq", expr=nodes.Filter(name="int", args=[], kwargs=[], node=value))]:
                if value == node.expr:
                    lenient = nodes.Filter(value, "int", [nodes.Const(0)], [], None, None, lineno=node.lineno)
                    node = nodes.Compare(node.expr, [nodes.Operand("eq", lenient)], lineno=node.lineno)
        super().visit_Compare(node, frame)
