"""Transforms of a mapping entry: Jinja2 expressions that return Python values.

Expressions run in Jinja's immutable sandbox. A missing column is an error, and a result of None leaves the field
unchanged.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from jinja2 import StrictUndefined, Template, TemplateError, Undefined
from jinja2.nativetypes import NativeEnvironment
from jinja2.sandbox import ImmutableSandboxedEnvironment

from ledger.core.errors import ConfigurationError
from producers.config.model import TransformTable
from producers.errors import InvalidRowError


class _SandboxedNativeEnvironment(ImmutableSandboxedEnvironment, NativeEnvironment):
    """A sandboxed environment that returns Python values instead of strings."""


_ENVIRONMENT = _SandboxedNativeEnvironment(undefined=StrictUndefined)


@dataclass(frozen=True, slots=True)
class CompiledTransform:
    """A compiled transform expression."""

    field: str
    text: str
    _template: Template

    def apply(self, row: dict[str, Any]) -> None:
        """Assign the expression's result to its field of ``row``, unless it is None.

        Raises:
            InvalidRowError: the expression failed for this row.
        """
        try:
            # a result may be any object, whatever Template.render declares
            result: Any = self._template.render(row)
            if isinstance(result, Undefined):
                result._fail_with_undefined_error()
        except Exception as exc:  # A user's expression can raise anything.
            raise InvalidRowError(
                f"The transform of {self.field!r} failed: {exc}.",
                checked=f"the transform {self.field} = {self.text!r}",
                expected="a result",
                found=f"{type(exc).__name__}: {exc}",
                next_action="correct the expression, or filter out the rows that it cannot handle",
            ) from exc
        if result is not None:
            row[self.field] = result


def compile_transform(transform: TransformTable) -> CompiledTransform:
    """Compile an expression.

    Raises:
        ConfigurationError: The expression is not valid Jinja2.
    """
    try:
        template = _ENVIRONMENT.from_string(transform.expression)
    except TemplateError as exc:
        raise ConfigurationError(
            f"The transform of {transform.field!r} is not a valid Jinja2 expression.",
            checked=f"the transform {transform.field} = {transform.expression!r}",
            expected="a Jinja2 expression",
            found=f"{type(exc).__name__}: {exc}",
            next_action="correct the expression",
        ) from exc
    return CompiledTransform(field=transform.field, text=transform.expression, _template=template)


def apply_transforms(transforms: tuple[CompiledTransform, ...], row: Mapping[str, Any]) -> dict[str, Any]:
    """Return a transformed copy of the row. Each transform sees the results of the earlier ones."""
    changed = dict(row)
    for transform in transforms:
        transform.apply(changed)
    return changed
