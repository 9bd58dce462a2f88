"""IP namespaces, including the default one."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.harness.graphql_client import GraphQLClient, values
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract


@pytest.fixture
def real(real_sandbox: RunningSandbox) -> Iterator[GraphQLClient]:
    with GraphQLClient(real_sandbox) as client:
        yield client


def test_prefix_uses_default_namespace(real: GraphQLClient) -> None:
    result = real.query("{ BuiltinIPNamespace { edges { node { id name: display_label } } } }")
    (edge,) = result["BuiltinIPNamespace"]["edges"]
    assert edge["node"]["name"] == "default"
    first = real.write("IpamPrefixUpsert", values(prefix="10.0.0.0/24"))
    namespace = {"ip_namespace": {"id": edge["node"]["id"]}}
    assert real.write("IpamPrefixUpsert", {**values(prefix="10.0.0.0/24"), **namespace}) == first
    read = real.node("IpamPrefix", first, "ip_namespace { node { id } } hfid")
    assert read == {"ip_namespace": {"node": {"id": edge["node"]["id"]}}, "hfid": ["10.0.0.0/24", "default"]}


def test_one_prefix_in_two_namespaces_is_two_objects(real: GraphQLClient) -> None:
    other = real.write("IpamNamespaceUpsert", values(name="other"))
    here = real.write("IpamPrefixUpsert", values(prefix="10.0.0.0/24"))
    existing = real.write("IpamPrefixUpsert", {**values(prefix="10.0.0.0/24"), "ip_namespace": {"id": other}})
    assert here != existing


def test_deleting_namespace_deletes_addresses(real: GraphQLClient, real_sandbox: RunningSandbox) -> None:
    other = real.write("IpamNamespaceUpsert", values(name="other"))
    real.write("IpamIPAddressUpsert", {**values(address="10.0.0.1"), "ip_namespace": {"id": other}})
    real.mutate("IpamNamespaceDelete", {"id": other}, "ok")
    assert real_sandbox.store.count("IpamIPAddress") == 0
