"""Parsing, validation and compilation of GraphQL documents."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from graphql import (
    DocumentNode,
    FieldNode,
    FragmentDefinitionNode,
    GraphQLError,
    OperationDefinitionNode,
    OperationType,
    parse,
    validate,
)

from scripts.servers.sandbox.graphql.projection import Projector, ReadContext
from scripts.servers.sandbox.graphql.schema import build_schema
from scripts.servers.sandbox.graphql.selection import SelectedField, Selector
from scripts.servers.sandbox.model.errors import UNDEFINED
from scripts.servers.sandbox.model.model import CORE_NODE, SchemaModel
from scripts.servers.sandbox.model.records import Node

_CACHED_DOCUMENTS = 4096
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


class InvalidRequestError(Exception):
    """The document or its variables are invalid, so nothing ran.

    ``mutations`` lists the response key and name of each requested mutation.
    """

    def __init__(self, errors: list[GraphQLError], mutations: Sequence[tuple[str, str]] = ()) -> None:
        super().__init__("; ".join(error.message for error in errors))
        self.mutations = tuple(mutations)
        self.result: dict[str, Any] = {"data": None, "errors": [_format_error(error) for error in errors]}


class DocumentCompiler:
    """Compiles the documents for one schema. Like the server, it parses and validates each text only once."""

    def __init__(self, model: SchemaModel) -> None:
        self.schema = build_schema(model)
        self._kinds = {CORE_NODE, *model.external, *model.kinds}
        self.compile = lru_cache(maxsize=_CACHED_DOCUMENTS)(self._compile)

    def _compile(self, text: str) -> OperationPlan:
        """Return the compiled form of the only operation in ``text``.

        Raises:
            GraphQLSyntaxError: The text cannot be parsed.
            InvalidRequestError: The document does not match the schema.
        """
        ast = parse(text)
        errors = validate(self.schema, ast)
        if errors:
            raise InvalidRequestError(errors, _list_mutations(ast))
        (operation,) = [item for item in ast.definitions if isinstance(item, OperationDefinitionNode)]
        fragments = {item.name.value: item for item in ast.definitions if isinstance(item, FragmentDefinitionNode)}
        selector = Selector(fragments)
        projector = Projector(self.schema, selector)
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


@lru_cache(maxsize=32)
def get_compiler(model: SchemaModel) -> DocumentCompiler:
    """Return the compiler that all sandboxes with this model share."""
    return DocumentCompiler(model)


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
