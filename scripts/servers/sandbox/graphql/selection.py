"""Collection of the fields that a validated document selects.

graphql-core takes about 10 µs to execute a field, which is too slow for large pages. The sandbox uses it only for
validation, and compiles the selected fields into plain functions.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from graphql import (
    FieldNode,
    FragmentDefinitionNode,
    FragmentSpreadNode,
    InlineFragmentNode,
    SelectionNode,
    SelectionSetNode,
)


@dataclass(frozen=True, slots=True)
class SelectedField:
    """A selected field, with its response key and subselections."""

    key: str
    name: str
    node: FieldNode
    selections: tuple[SelectionSetNode, ...]


@dataclass(slots=True)
class Selector:
    """Collects fields by response key, expanding fragments."""

    fragments: Mapping[str, FragmentDefinitionNode]

    def collect(self, selections: Iterable[SelectionSetNode], types: frozenset[str]) -> list[SelectedField]:
        """Return the fields that apply to an object of the given types, in document order."""
        gathered: dict[str, list[FieldNode]] = {}
        for selection_set in selections:
            self._gather(selection_set.selections, types, gathered)
        return [
            SelectedField(
                key=key,
                name=nodes[0].name.value,
                node=nodes[0],
                selections=tuple(node.selection_set for node in nodes if node.selection_set is not None),
            )
            for key, nodes in gathered.items()
        ]

    def _gather(
        self, selections: Iterable[SelectionNode], types: frozenset[str], gathered: dict[str, list[FieldNode]]
    ) -> None:
        for selection in selections:
            if isinstance(selection, FieldNode):
                key = selection.alias.value if selection.alias else selection.name.value
                gathered.setdefault(key, []).append(selection)
            elif isinstance(selection, InlineFragmentNode):
                condition = selection.type_condition
                if condition is None or condition.name.value in types:
                    self._gather(selection.selection_set.selections, types, gathered)
            elif isinstance(selection, FragmentSpreadNode):
                fragment = self.fragments[selection.name.value]
                if fragment.type_condition.name.value in types:
                    self._gather(fragment.selection_set.selections, types, gathered)
