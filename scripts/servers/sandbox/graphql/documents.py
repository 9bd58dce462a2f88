"""A cache of parsed, validated and compiled GraphQL documents."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from graphql import (
    DocumentNode,
    FieldNode,
    FragmentDefinitionNode,
    GraphQLError,
    GraphQLSchema,
    OperationDefinitionNode,
    OperationType,
    parse,
    validate,
)

from scripts.servers.sandbox.graphql.projection import Projector, ReadContext
from scripts.servers.sandbox.graphql.selection import SelectedField, Selector
from scripts.servers.sandbox.model.errors import UNDEFINED
from scripts.servers.sandbox.model.records import Node

_CACHED_DOCUMENTS = 1024
_NO_TYPES = frozenset[str]()

ListResolver = Callable[[ReadContext], dict[str, Any]]
ObjectResolver = Callable[[Node, ReadContext], dict[str, Any]]


@dataclass(frozen=True, slots=True)
class RootField:
    """A root field of an operation.

    ``payload`` holds its subfields. ``listing`` resolves a list query, and ``objects`` resolves the ``object`` fields
    of a mutation, by response key.
    """

    selected: SelectedField
    payload: tuple[SelectedField, ...]
    listing: ListResolver | None
    objects: Mapping[str, ObjectResolver]


@dataclass(frozen=True, slots=True)
class OperationPlan:
    """A compiled operation."""

    operation: OperationDefinitionNode
    roots: tuple[RootField, ...]
    selector: Selector

    @property
    def is_mutation(self) -> bool:
        """Whether the operation is a mutation."""
        return self.operation.operation is OperationType.MUTATION


@dataclass(slots=True)
class Document:
    """A parsed and validated document. Plans are not cached if it uses ``@skip`` or ``@include``."""

    ast: DocumentNode
    errors: list[GraphQLError]
    cacheable: bool
    plans: dict[str | None, OperationPlan] = field(default_factory=dict)


class InvalidRequestError(Exception):
    """The document or its variables are invalid, so nothing ran.

    ``mutations`` lists the response key and name of each requested mutation.
    """

    def __init__(self, errors: list[GraphQLError], mutations: Sequence[tuple[str, str]] = ()) -> None:
        super().__init__("; ".join(error.message for error in errors))
        self.mutations = tuple(mutations)
        self.result: dict[str, Any] = {"data": None, "errors": [_format_error(error) for error in errors]}


class DocumentCache:
    """Parses and validates each text once, as the server does."""

    def __init__(self, schema: GraphQLSchema, kinds: Mapping[str, Any]) -> None:
        self._schema = schema
        self._kinds = kinds
        self._documents: OrderedDict[str, Document] = OrderedDict()

    def get_plan(self, text: str, variables: Mapping[str, Any], operation_name: str | None) -> OperationPlan:
        """Return the compiled form of an operation in ``text``.

        Raises:
            GraphQLSyntaxError: The text cannot be parsed.
            InvalidRequestError: The document does not match the schema or has no such operation.
        """
        document = self._load(text)
        if document.errors:
            raise InvalidRequestError(document.errors, _list_mutations(document.ast))
        plan = document.plans.get(operation_name)
        if plan is None:
            plan = self._make_plan(document.ast, operation_name, variables)
            if document.cacheable:
                document.plans[operation_name] = plan
        return plan

    def _load(self, text: str) -> Document:
        document = self._documents.get(text)
        if document is not None:
            self._documents.move_to_end(text)
            return document
        ast = parse(text)
        cacheable = "@skip" not in text and "@include" not in text
        document = self._documents[text] = Document(ast, validate(self._schema, ast), cacheable)
        if len(self._documents) > _CACHED_DOCUMENTS:
            self._documents.popitem(last=False)
        return document

    def _make_plan(self, ast: DocumentNode, name: str | None, variables: Mapping[str, Any]) -> OperationPlan:
        operation = _select_operation(ast, name)
        fragments = {item.name.value: item for item in ast.definitions if isinstance(item, FragmentDefinitionNode)}
        selector = Selector(fragments, variables)
        projector = Projector(self._schema, selector)
        types = frozenset(("Mutation" if operation.operation is OperationType.MUTATION else "Query",))
        roots = tuple(
            self._compile_root(item, selector, projector, mutates="Mutation" in types)
            for item in selector.collect((operation.selection_set,), types)
        )
        return OperationPlan(operation, roots, selector)

    def _compile_root(
        self, item: SelectedField, selector: Selector, projector: Projector, *, mutates: bool
    ) -> RootField:
        payload = tuple(selector.collect(item.selections, _NO_TYPES))
        if mutates:
            objects = {
                field.key: projector.compile_object(field.selections) for field in payload if field.name == "object"
            }
            return RootField(item, payload, None, objects)
        listing = projector.compile_list_query(item, item.name) if item.name in self._kinds else None
        return RootField(item, payload, listing, {})


def _select_operation(ast: DocumentNode, name: str | None) -> OperationDefinitionNode:
    operations = [item for item in ast.definitions if isinstance(item, OperationDefinitionNode)]
    if name is not None:
        operations = [item for item in operations if item.name is not None and item.name.value == name]
        if not operations:
            raise InvalidRequestError([GraphQLError(f"Unknown operation named '{name}'.")])
    if len(operations) != 1:
        raise InvalidRequestError([GraphQLError("Must provide operation name if query contains multiple operations.")])
    return operations[0]


def _list_mutations(ast: DocumentNode) -> list[tuple[str, str]]:
    return [
        (field.alias.value if field.alias else field.name.value, field.name.value)
        for item in ast.definitions
        if isinstance(item, OperationDefinitionNode) and item.operation is OperationType.MUTATION
        for field in item.selection_set.selections
        if isinstance(field, FieldNode)
    ]


def _format_error(error: GraphQLError) -> dict[str, Any]:
    formatted: dict[str, Any] = {"message": error.message}
    if error.locations:
        formatted["locations"] = [{"line": item.line, "column": item.column} for item in error.locations]
    formatted["extensions"] = {"code": UNDEFINED, "http_status": 500, "data": {}}
    return formatted
