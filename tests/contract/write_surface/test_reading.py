# mypy: ignore-errors
"""Reading from the sandbox, and validity of every GraphQL document that the client builds."""

from __future__ import annotations

import json

import pytest
from graphql import GraphQLSchema, parse, validate
from ledger.infrahub.peer_query import Component, build_lookup_query

from ledger.core.schema import DestinationSchema, parse_schema
from ledger.infrahub.mutations import build_mutation_document
from ledger.infrahub.objects import FieldSelection
from ledger.infrahub.queries import build_count_query, build_page_query
from scripts.paths import ROOT
from scripts.servers.sandbox.graphql.schema import build_schema
from scripts.servers.sandbox.model.model import read_model
from tests.contract.write_surface.conftest import Lab
from tests.contract.write_surface.lab import read_all
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract

REAL = ROOT / "examples/data/schema-api.json"


async def test_pages_return_each_object_once(lab: Lab) -> None:
    store = lab.sandbox.store
    ids = {store.create("LabSite", {"name": f"dc{n}", "asset": str(n)}) for n in range(7)}
    for page_size in (2, 3, 7, 8):
        items = await read_all(lab, "LabSite", FieldSelection(("name",)), page_size=page_size)
        assert {item.id for item in items} == ids
        assert len(items) == 7
    async with lab.reader() as reader:
        assert await reader.counts(("LabSite", "LabTag")) == {"LabSite": 7, "LabTag": 0}


async def test_peer_lists_are_complete(lab: Lab) -> None:
    store = lab.sandbox.store
    tags = [store.create("LabTag", {"name": f"t{n}"}) for n in range(9)]
    store.create("LabSite", {"name": "dc1", "tags": tags})
    (item,) = await read_all(lab, "LabSite", FieldSelection(many=("tags",)), page_size=2)
    assert {peer.id for peer in item.many["tags"]} == set(tags)


async def test_schema_matches_served_document(lab: Lab) -> None:
    async with lab.reader() as reader:
        schema = await reader.schema()
    assert schema == parse_schema(sandbox_schema() | {"main": schema.hash})


async def test_every_kind_of_the_real_schema_can_be_read_with_all_its_fields() -> None:
    with RunningSandbox(REAL, token="t", seed="real") as running:
        lab = Lab(running)
        async with lab.reader() as reader:
            schema = await reader.schema()
            for kind in filter(lambda kind: kind.is_node, schema.kinds.values()):
                relationships = kind.relationships.values()
                fields = FieldSelection(
                    attributes=tuple(kind.attributes),
                    one=tuple(item.name for item in relationships if item.cardinality == "one"),
                    many=tuple(item.name for item in relationships if item.cardinality == "many"),
                )
                items = [item async for item in reader.read(kind.kind, fields)]
                assert await reader.counts((kind.kind,)) == {kind.kind: len(items)}


@pytest.mark.rules("P77", "P78", "P84")
def test_every_document_is_valid_at_the_server() -> None:
    document = json.loads(REAL.read_text(encoding="utf-8"))
    server, schema = build_schema(read_model(document)), parse_schema(document)
    texts = [text for kind in schema.kinds.values() if kind.is_node for text in _documents(kind.kind, schema)]
    assert len(texts) > 200
    assert [problem for text in texts for problem in _problems(server, text)] == []


def _documents(name: str, schema: DestinationSchema) -> list[str]:
    kind = schema.kinds[name]
    conditions = [Component.for_attribute(attribute) for attribute in kind.attributes.values()]
    conditions += [
        Component.for_peer_id(item.name) for item in kind.relationships.values() if item.cardinality == "one"
    ]
    for path in kind.human_friendly_id:
        if path.relationship is not None and path.attribute is not None:
            peer = schema.kinds[kind.relationships[path.relationship].peer]
            conditions.append(Component.for_attribute(peer.attributes[path.attribute], across=path.relationship))
    return [
        build_mutation_document(name, "Upsert"),
        build_mutation_document(name, "Create"),
        build_count_query((name,)),
        build_page_query(name, tuple(kind.attributes), (), ()),
        *(
            build_page_query(name, (), (), (item.name,))
            for item in kind.relationships.values()
            if item.cardinality == "many"
        ),
        build_lookup_query(name, tuple(conditions)),
    ]


def _problems(server: GraphQLSchema, text: str) -> list[str]:
    return [f"{problem.message} in {text}" for problem in validate(server, parse(text))]
