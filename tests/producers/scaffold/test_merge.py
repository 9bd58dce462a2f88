"""The three-way merge of generated files into edited ones."""

import re

import yaml

from producers.scaffold.update import merge_configuration, merge_extension, retain_known

BASE = """\
schema_mapping:
  - name: Site
    mapping: dcim.sites
    identifiers: [name]
    filters:
      - {field: type, operation: in, value: [a]}
    transforms:
      - field: infrahub_tier
        expression: "{{ {'A': 'a'}.get(tier) }}"
    fields:
      - {name: name, mapping: name}
      - {name: tier, mapping: infrahub_tier}

  # Racks
  - name: Rack
    mapping: dcim.racks
    identifiers: [name]
    fields:
      - {name: name, mapping: name}
      - {name: role, mapping: role}
"""
GROWN = BASE.replace("{'A': 'a'}", "{'A': 'a', 'B': 'b'}").replace("[a]", "[a, b]")
TRANSFORM = "      # Guess.\n      - field: infrahub_role\n        expression: x\n"
TRANSFORMED = BASE.replace("role, mapping: role", "role, mapping: infrahub_role").replace(
    "racks\n    identifiers: [name]\n", f"racks\n    identifiers: [name]\n    transforms:\n{TRANSFORM}"
)
TENANTS = "\n  # Guess: this kind.\n  - name: Tenant\n    mapping: tenants\n    identifiers: [name]\n    fields:\n"
TENANTS += "      - {name: name, mapping: name}\n"


def test_file_without_edits_becomes_the_generated_one() -> None:
    with_field = BASE.replace("infrahub_tier}\n", "infrahub_tier}\n      # New.\n      - {name: asn, mapping: asn}\n")
    for generated in (GROWN, TRANSFORMED, with_field, BASE + TENANTS):
        assert merge_configuration(BASE, BASE, generated).text == generated
    assert merge_configuration(TRANSFORMED, TRANSFORMED, BASE).text == BASE


def test_edited_expression_stays_and_is_reported_while_the_filter_grows() -> None:
    merged = merge_configuration(BASE.replace("'a'}", "'mine'}"), BASE, GROWN)
    assert merged.text == BASE.replace("'a'}", "'mine'}").replace("[a]", "[a, b]")
    (conflict,) = merged.conflicts
    assert conflict.startswith("The transform infrahub_tier of Site (dcim.sites) stays as it is.")
    assert "'B': 'b'" in conflict


def test_removed_field_gets_no_transform() -> None:
    current = BASE.replace("      - {name: role, mapping: role}\n", "")
    assert merge_configuration(current, BASE, TRANSFORMED).text == current


def test_entry_with_a_query_and_a_policy_still_grows() -> None:
    def edit(text: str) -> str:
        return text.replace("dcim.racks", "dcim/racks?site=ams").replace("role}", "role, on_drift: keep}")

    assert merge_configuration(edit(BASE), BASE, TRANSFORMED).text == edit(TRANSFORMED)


def test_edited_constant_is_not_mixed_with_a_new_column() -> None:
    base = BASE.replace("mapping: role}", "static: unknown, create_only: true}")
    current = base.replace("unknown", "storage")
    assert merge_configuration(current, base, BASE).text == current
    assert merge_configuration(base, base, BASE).text == BASE


def test_entry_of_an_endpoint_that_is_empty_today_stays() -> None:
    assert merge_configuration(BASE + TENANTS, BASE + TENANTS, BASE).text == BASE + TENANTS


def test_entries_of_one_kind_and_endpoint_are_told_apart_by_their_filters() -> None:
    header, site = BASE.partition("\n  # Racks")[0].split("\n", 1)
    other = site.replace("[a]", "[z]")
    base = f"{header}\n{site}{other}"
    generated = base.replace("{'A': 'a'}", "{'A': 'a', 'B': 'b'}")
    merged = merge_configuration(f"{header}\n{other}", base, generated)
    assert merged.text == f"{header}\n{other}".replace("{'A': 'a'}", "{'A': 'a', 'B': 'b'}")


def test_new_kind_joins_the_order_after_those_that_precede_it() -> None:
    generated = BASE.replace("\n  # Racks", f"{TENANTS}\n  # Racks")
    merged = merge_configuration(f"order: [Site, Rack]\n{BASE}", BASE, generated)
    assert yaml.safe_load(merged.text)["order"] == ["Site", "Tenant", "Rack"]


def test_without_a_base_a_mapped_endpoint_gets_no_second_kind() -> None:
    current = BASE.replace("name: Rack", "name: Cabinet")
    assert merge_configuration(current, "", BASE + TENANTS).text == current + TENANTS


def update(base: str, generated: str) -> str:
    return merge_configuration(base, base, retain_known(base, generated, (), ["Place"]).text).text


def test_fewer_rows_shrink_no_translation_filter_or_reference() -> None:
    assert update(GROWN, BASE) == GROWN
    assert update(TRANSFORMED, BASE) == TRANSFORMED
    wide = BASE.replace("mapping: role}", "mapping: role, reference: Place, qualify: true}")
    assert update(wide, BASE.replace("mapping: role}", "mapping: role, reference: Site}")) == wide


def test_other_rows_add_to_the_translations_and_filters_of_earlier_ones() -> None:
    assert update(BASE, BASE.replace("{'A': 'a'}", "{'B': 'b'}").replace("[a]", "[b]")) == GROWN


def test_expression_that_would_both_lose_and_gain_stays_and_is_reported() -> None:
    base, generated = (BASE.replace("get(tier)", f"get(tier or {column})") for column in ("rank", "level"))
    assert update(base, generated) == base
    (conflict,) = retain_known(base, generated, (), ()).conflicts
    assert "tier or level" in conflict


def test_folded_expression_fits_into_a_transform_on_one_line() -> None:
    old = """- field: infrahub_tier\n        expression: "{{ {'A': 'a'}.get(tier) }}\""""
    current = BASE.replace(old, """- {field: infrahub_tier, expression: "{{ {'A': 'a'}.get(tier) }}"}""")
    generated = BASE.replace(old, "- field: infrahub_tier\n        expression: >-\n          {{ a\n          or b }}")
    (site, _) = yaml.safe_load(merge_configuration(current, BASE, generated).text)["schema_mapping"]
    assert site["transforms"][0]["expression"] == "{{ a or b }}"


def translate(text: str, values: str) -> str:
    return text.replace("role, mapping: role}", f"role, mapping: role, values: {{{values}}}}}")


def test_values_are_merged_key_by_key() -> None:
    base = translate(BASE, "A: a, B: b, C: c, D: null")
    current = translate(BASE, "A: mine, C: c, D: null, e: mine")
    generated = translate(BASE, "A: x, B: b, D: d, E: e, F: f")
    merged = merge_configuration(current, base, retain_known(base, generated, (), ()).text)
    assert merged.text == translate(BASE, "A: mine, C: c, D: d, e: mine, F: f")


def test_lookup_of_an_earlier_release_stays_and_gets_values_only_for_what_it_lacks() -> None:
    lookup = BASE.replace("{'A': 'a'}.get(tier)", "{'A': 'b', 'b': 'c'}.get(tier, tier)")
    plain = re.sub(r"    transforms:\n.*\n.*\n", "", BASE)

    def generate(values: str) -> str:
        return plain.replace("mapping: infrahub_tier}", f"mapping: tier, values: {{{values}}}}}")

    assert update(lookup, generate("A: b, b: c")) == lookup
    grown = update(lookup, generate("A: b, b: c, New: n"))
    assert grown == lookup.replace("infrahub_tier}", "infrahub_tier, values: {New: n}}")


def test_removed_transform_that_replaced_its_column_stays_away() -> None:
    base = BASE.replace("infrahub_tier", "tier")
    current = re.sub(r"    transforms:\n.*\n.*\n", "", base)
    assert merge_configuration(current, base, retain_known(base, current, (), ()).text).text == current


def test_list_of_several_lines_keeps_its_form() -> None:
    header = "na_values: [N/A, '-',\n    TBD]\n"
    assert merge_configuration(header + BASE, BASE, GROWN).text == header + GROWN


EXTENSION = """\
version: "1.0"
nodes:
  - name: Contract
    namespace: Acme
    attributes:
      - name: status  # Mine.
        kind: Dropdown
        choices:
          - name: open

extensions:
  nodes:
    - kind: AcmeSite
      attributes:
        - name: owner
          kind: Text
"""


def test_new_choice_of_a_loaded_kind_joins_its_definition() -> None:
    attribute = {"name": "status", "kind": "Dropdown", "choices": [{"name": "closed"}]}
    generated = yaml.safe_dump({"extensions": {"nodes": [{"kind": "AcmeContract", "attributes": [attribute]}]}})
    merged = merge_extension(EXTENSION, EXTENSION, generated)
    assert merged.text == EXTENSION.replace("open\n", "open\n          - name: closed\n")


def test_removed_part_of_an_extension_returns_only_with_what_is_new() -> None:
    current = EXTENSION.partition("\nextensions")[0]
    assert merge_extension(current, EXTENSION, EXTENSION).text == current

    merged = merge_extension(current, EXTENSION, f"{EXTENSION}        - name: budget\n          kind: Number\n")
    changes = yaml.safe_load(merged.text)["extensions"]["nodes"]
    assert changes == [{"kind": "AcmeSite", "attributes": [{"name": "budget", "kind": "Number"}]}]


def test_kind_that_is_not_loaded_yet_can_lose_a_setting() -> None:
    unique = EXTENSION.replace("kind: Dropdown\n", "kind: Dropdown\n        unique: true\n")
    assert merge_extension(unique, unique, EXTENSION).text == EXTENSION


def test_choices_on_one_line_keep_their_form() -> None:
    current = EXTENSION.replace("\n          - name: open", " [{name: open}]")
    generated = current.replace("{name: open}", "{name: open}, {name: closed}")
    assert merge_extension(current, current, generated).text == generated
