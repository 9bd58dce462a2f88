"""Execution of GraphQL requests. graphql-core parses and validates them, and ``projection`` builds the results."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from graphql import GraphQLObjectType, GraphQLSchema
from graphql.execution.values import get_argument_values, get_variable_values

from ledger.core.schema import list_nodes
from scripts.servers.sandbox.graphql import proposed_changes
from scripts.servers.sandbox.graphql.branches import BRANCH_QUERIES, resolve_branch_query, run_branch_mutation
from scripts.servers.sandbox.graphql.documents import InvalidRequestError, OperationPlan, RootField, get_compiler
from scripts.servers.sandbox.graphql.projection import ReadContext
from scripts.servers.sandbox.graphql.selection import SelectedField
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.errors import InvalidFieldsError, ResolverError
from scripts.servers.sandbox.model.overlap import ReadSnapshot, capture_snapshot
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store.store import MERGED, SandboxStore
from scripts.servers.sandbox.store.writes import BranchWriter

_ACTIONS = ("Create", "Update", "Upsert", "Delete")
_ACCOUNT_ID = "00000000-0000-4000-8000-000000000001"
_MAX_VARIABLE_ERRORS = 50

GraphQLResult = dict[str, Any]


@dataclass(frozen=True, slots=True)
class MutationField:
    """A mutation in a request. ``kind`` and ``action`` are None for branch mutations."""

    key: str
    name: str
    kind: str | None
    action: str | None
    data: Mapping[str, Any]
    root: RootField


WriteCallback = Callable[[MutationField, Node | None], None]


@dataclass(slots=True)
class PreparedRequest:
    """A validated request. ``mutations`` is empty for a query."""

    plan: OperationPlan
    branch: BranchStore
    variables: dict[str, Any]
    mutations: tuple[MutationField, ...]


class Engine:
    """Runs GraphQL requests against a store."""

    def __init__(self, store: SandboxStore) -> None:
        self.store = store
        get_compiler(store.model)  # Compiling is slow, and must not delay the first request.

    @property
    def schema(self) -> GraphQLSchema:
        """The GraphQL schema of the store's present model."""
        return get_compiler(self.store.model).schema

    def prepare(self, branch: BranchStore, text: str, variables: Mapping[str, Any]) -> PreparedRequest:
        """Parse and validate a request, and coerce its variables.

        Raises:
            GraphQLSyntaxError: The text cannot be parsed.
            InvalidRequestError: The document or the variables are invalid.
        """
        plan = get_compiler(self.store.model).compile(text)
        definitions = plan.operation.variable_definitions or ()
        coerced = get_variable_values(self.schema, definitions, dict(variables), max_errors=_MAX_VARIABLE_ERRORS)
        if isinstance(coerced, list):
            requested = [(root.selected.key, root.selected.name) for root in plan.roots] if plan.is_mutation else []
            raise InvalidRequestError(coerced, requested)
        mutations = tuple(self._parse_mutation(root, coerced) for root in plan.roots) if plan.is_mutation else ()
        return PreparedRequest(plan, branch, coerced, mutations)

    def split_mutation_name(self, mutation: str) -> tuple[str | None, str | None]:
        """Split a mutation name into kind and action. Both are None if it does not belong to a kind."""
        action = next((action for action in _ACTIONS if mutation.endswith(action)), "")
        kind = mutation.removesuffix(action)
        return (kind, action) if action and kind in self.store.model.kinds else (None, None)

    def format_permission(self, kind: str, action: str, *, on: str = "other") -> str:
        """Return the server's name for a permission ``on`` the "default" branch or any "other" branch."""
        document = self.store.model.document
        raw = next(raw for raw in (*list_nodes(document), *document["generics"]) if raw["kind"] == kind)
        return f"object:{raw['namespace']}:{raw['name']}:{action}:allow_{on}"

    def run_query(self, request: PreparedRequest) -> GraphQLResult:
        """Run a query. If one object cannot be read, the result has no data."""
        context = ReadContext(request.branch, request.variables)
        data: dict[str, Any] = {}
        with self.store.lock:
            for root in request.plan.roots:
                try:
                    data[root.selected.key] = self._resolve_root(request.plan, root, context)
                except ResolverError as exc:
                    error = {"message": exc.message, "path": [root.selected.key], "extensions": exc.extensions}
                    return {"data": None, "errors": [error]}
        return {"data": data}

    def take_snapshot(self, request: PreparedRequest) -> ReadSnapshot:
        """Capture the state that the mutations of a request would read now."""
        writes = [(mutation.kind, mutation.data) for mutation in request.mutations if mutation.kind is not None]
        with self.store.lock:
            return capture_snapshot(request.branch, self.store.used_ids, writes)

    def run_mutations(
        self, request: PreparedRequest, on_write: WriteCallback, snapshot: ReadSnapshot | None = None
    ) -> GraphQLResult:
        """Run the mutations of a request in order. A failure does not undo the others.

        ``on_write`` is called for each mutation that succeeds. With a ``snapshot``, they act on that earlier state.

        Raises:
            PlainServerError: A mutation crashed. Earlier mutations remain written.
        """
        data: dict[str, Any] = {}
        errors: list[dict[str, Any]] = []
        for mutation in request.mutations:
            try:
                with self.store.lock:
                    data[mutation.key] = self._run_mutation(request, mutation, on_write, snapshot)
            except ResolverError as exc:
                data[mutation.key] = None
                errors.append(format_resolver_error(mutation, exc))
            except InvalidFieldsError as exc:
                data[mutation.key] = None
                errors += _format_field_errors(mutation, exc)
        return {"errors": errors, "data": data} if errors else {"data": data}

    def _run_mutation(
        self, request: PreparedRequest, mutation: MutationField, on_write: WriteCallback, snapshot: ReadSnapshot | None
    ) -> GraphQLResult:
        payload = mutation.root.payload
        info = request.branch.info
        if info.status == MERGED and mutation.kind is not None:
            raise ResolverError(
                f"Branch '{info.name}' has been merged and is read-only. No modifications are allowed.",
                "BRANCH_ALREADY_MERGED",
                400,
                {"branch_name": info.name},
            )
        if mutation.name not in ("BranchCreate", "BranchDelete", "BranchMerge"):
            self.store.require_no_merge(info)
        if mutation.name.startswith(proposed_changes.KIND):
            changes = self.store.proposed_changes
            result = proposed_changes.run_proposed_change_mutation(changes, mutation.name, mutation.data)
            on_write(mutation, None)
            return dict(proposed_changes.select_fields(result, mutation.root.selected, request.plan.selector))
        if mutation.kind is None or mutation.action is None:
            resolve = run_branch_mutation(self.store, mutation.name, mutation.data)
            on_write(mutation, None)
            return {item.key: resolve(item, request.plan.selector) for item in payload}
        verb = next(action for action in _ACTIONS if action in mutation.name)  # Infrahub matches anywhere in the name.
        writer = self.store.get_writer(request.branch.info.name, snapshot)
        size = len(request.branch.nodes)
        node = self._write(writer, mutation.kind, verb, mutation.data)
        if node is not None and len(request.branch.nodes) > size:
            request.branch.nodes[node.id].created_by = _ACCOUNT_ID
        on_write(mutation, node)
        context = ReadContext(request.branch, request.variables)
        return {item.key: _resolve_payload_field(item, node, context, mutation) for item in payload}

    def _write(self, writer: BranchWriter, kind: str, action: str, data: Mapping[str, Any]) -> Node | None:
        match action:
            case "Create":
                return writer.create(kind, data)
            case "Upsert":
                return writer.upsert(kind, data)
            case "Update":
                return writer.update_mutation(kind, data)
            case _:
                writer.delete(kind, data)
                return None

    def _resolve_root(self, plan: OperationPlan, root: RootField, context: ReadContext) -> Any:
        name = root.selected.name
        # The schema of a real server has Proposed Changes as a kind, but the sandbox does not store them as nodes.
        if root.listing is not None and name != proposed_changes.KIND:
            return root.listing(context)
        if name in BRANCH_QUERIES:
            definition = _get_root_fields(self.schema.query_type)[name]
            arguments = context.get_arguments(definition, root.selected.node)
            return resolve_branch_query(self.store, root.selected, arguments, plan.selector)
        if name == proposed_changes.KIND:
            filters = context.get_arguments(_get_root_fields(self.schema.query_type)[name], root.selected.node)
            result = proposed_changes.list_proposed_changes(self.store.proposed_changes, filters)
            return proposed_changes.select_fields(result, root.selected, plan.selector)
        if name == "AccountProfile":
            return {"id": _ACCOUNT_ID}
        if name == "Relationship":
            definition = _get_root_fields(self.schema.query_type)[name]
            return {"count": context.branch.count_links(context.get_arguments(definition, root.selected.node)["ids"])}
        return "Query"

    def _parse_mutation(self, root: RootField, variables: dict[str, Any]) -> MutationField:
        name = root.selected.name
        definition = _get_root_fields(self.schema.mutation_type).get(name)
        arguments = get_argument_values(definition, root.selected.node, variables) if definition is not None else {}
        kind, action = self.split_mutation_name(name)
        return MutationField(root.selected.key, name, kind, action, arguments.get("data") or {}, root)


def format_resolver_error(mutation: MutationField, error: ResolverError) -> dict[str, Any]:
    """Format a resolver error with its location, path and code."""
    location = mutation.root.selected.node.loc
    start = location.start_token if location is not None else None
    return {
        "message": error.message,
        "locations": [{"line": start.line, "column": start.column}] if start is not None else [],
        "path": [mutation.key],
        "extensions": error.extensions,
    }


def _format_field_errors(mutation: MutationField, error: InvalidFieldsError) -> list[dict[str, Any]]:
    """Format field errors. A single one points at the mutation; several each have their own path and no location."""
    parts = error.split()
    if len(parts) == 1:
        return [format_resolver_error(mutation, parts[0][1])]
    return [
        {"message": part.message, "path": [mutation.name, "data", name], "extensions": part.extensions}
        for name, part in parts
    ]


def _resolve_payload_field(
    item: SelectedField, node: Node | None, context: ReadContext, mutation: MutationField
) -> Any:
    if item.name == "ok":
        return True
    if item.name == "__typename":
        return mutation.name
    return mutation.root.objects[item.key](node, context) if node is not None else None


def _get_root_fields(root: GraphQLObjectType | None) -> Mapping[str, Any]:
    return root.fields if root is not None else {}
