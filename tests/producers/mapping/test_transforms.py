"""Sandboxed Jinja2 transforms of source rows."""

from importlib.metadata import EntryPoint
from typing import Any

import pytest

from ledger.core.errors import ConfigurationError
from producers.config import transforms
from producers.config.model import TransformTable
from producers.config.paths import PartialRow
from producers.config.transforms import apply_transforms, compile_transform
from producers.errors import InvalidRowError


def _transform(row: dict[str, Any], *pairs: tuple[str, str]) -> dict[str, Any]:
    return apply_transforms(tuple(compile_transform(TransformTable(field=f, expression=e)) for f, e in pairs), row)


@pytest.mark.parametrize(
    ("expression", "value", "result"),
    [
        ("{{ a | round(0, 'ceil') }}", 0.5, 1.0),
        ("{{ a | int }}", "7", 7),
        ("{{ a | trim }}", "17.10", "17.10"),
        ("{{ a }}", "None", "None"),
        ("{{ a | string }}", 5, "5"),
        ("{{ a }}E{{ a }}", 12, "12E12"),
        ("{{ a or none }}", "", None),
        ("{{ none }}", "x", None),
        ("{{ 5 }}", "x", 5),
        ("{% if a %}{{ true }}{% endif %}", "x", True),
        ("{% if a %}yes{% endif %}", "", None),
        ("{% set b = a + 1 %} {{ b }}\n\n", 1, 2),
        ("{% if a %}\n  {% set b = a %}\n{{ b }}{% endif %}\n", "x", "x"),
        ("{{ a | map('upper') }}", ["x"], ["X"]),
    ],
)
def test_result_keeps_its_type(expression: str, value: Any, result: Any) -> None:
    assert repr(_transform({"a": value}, ("a", expression))) == repr({"a": result})


@pytest.mark.parametrize(
    ("expression", "value", "result"),
    [
        ("a | int", "", None),
        ("a | int", None, None),
        ("a | int", "1.5", 1),
        ("a | int(base=16)", " ", None),
        ("a | int(base=16)", "ff", 255),
        ("a | float | round | int", "", None),
        ("a | map('int')", ["1", ""], [1, None]),
        ("a | int(0)", "", 0),
        ("a | int(default=-1)", "1,5", -1),
        ("a | float(none)", "1,5", None),
        ("a | lower", None, None),
        ("a | trim | replace(' ', '-') | truncate(9) | string", None, None),
        ("a | replace(' ', '-')", "a b", "a-b"),
        ("'ams/' ~ a", "", "ams/"),
        ("'ams/' ~ a", 0, "ams/0"),
        ("'ams/' ~ a if a else 'ams'", None, "ams"),
        ("['ams', a] | select | join('/')", None, "ams"),
        ("a | join(',', attribute='b')", [{"b": 1}, {"b": 2}], "1,2"),
        ("'%g-%s' % (a % 2, '{}'.format(a))", 3, "1-3"),
    ],
)
def test_blank_does_not_become_an_invented_value(expression: str, value: Any, result: Any) -> None:
    assert _transform({"a": value}, ("a", f"{{{{ {expression} }}}}")) == {"a": result}


@pytest.mark.parametrize("value", ["1,5", "hunter2", "NaN", ["1,5"]])
@pytest.mark.parametrize("conversion", ["int", "float", "join | int"])
def test_text_that_is_no_number_fails_its_row_without_being_quoted(conversion: str, value: Any) -> None:
    with pytest.raises(InvalidRowError, match="needs a number") as caught:
        _transform({"a": value}, ("a", f"{{{{ a | {conversion} }}}}"))
    assert str(value) not in caught.value.message + caught.value.next_action


@pytest.mark.parametrize(
    "expression",
    [
        "{{ site ~ '/' ~ rack }}",
        "{{ site }}/{{ rack }}",
        "{{ site }}{{ rack | lower }}",
        "U{{ '' | int }}",
        "{% set name %}{{ site }}/{{ rack }}{% endset %}{{ name }}",
        "{{ [site, rack] | join('/') }}",
        "{{ [{'name': rack}] | join(attribute='name') }}",
        "{{ '%s/%s' % (site, rack) }}",
        "{{ '%s/%s' | format(site, rack) }}",
        "{{ '{}/{}'.format(site, rack) }}",
    ],
)
def test_null_that_is_joined_into_text_fails_its_row(expression: str) -> None:
    with pytest.raises(InvalidRowError, match="cannot handle a missing value"):
        _transform({"site": "ams", "rack": None}, ("name", expression))


@pytest.mark.parametrize(
    ("expression", "column"),
    [("'core' in role | lower", "role"), ("role.split('-')", "role"), ("rack.height > 40", "rack.height")],
)
def test_expression_that_fails_on_a_null_names_the_column(expression: str, column: str) -> None:
    with pytest.raises(InvalidRowError, match=f"a blank .{column}."):
        _transform({"role": None, "rack": {"height": None}}, ("result", "{{ " + expression + " }}"))


@pytest.mark.parametrize(
    ("expression", "values", "results"),
    [
        ("a | select('in', '0123456789') | join | int", ["bond", "Po12"], [0, 12]),
        ("a if a == a | int else none", [None, "", "high", 0, 2.0, 2.5], [None, None, None, 0, 2.0, None]),
        (
            "none if a is none else (a | int if a == a | int else a) | string",
            [None, "", "15.2(4)E", 2.0, 2.5],
            [None, "", "15.2(4)E", "2", "2.5"],
        ),
        ("((a * 2.54) | round | int or none) if a else none", [None, 0.1, 2], [None, None, 5]),
        ("a and a | round(0, 'ceil')", [None, 0.5], [None, 1.0]),
        ("a and (a | float | string).removesuffix('.0')", [None, "", "41.000"], [None, "", "41"]),
        ("(a or '') | lower | replace(' ', '-')", [None, "New York"], ["", "new-york"]),
        ("[a ~ '/unassigned-floor', 'R1'] | select | join('__') if a else none", [None], [None]),
        ("a ~ '/unassigned-floor'", [None, "ams"], ["None/unassigned-floor", "ams/unassigned-floor"]),
    ],
)
def test_expression_from_an_earlier_init_keeps_its_results(
    expression: str, values: list[Any], results: list[Any]
) -> None:
    assert [_transform({"a": value}, ("a", f"{{{{ {expression} }}}}"))["a"] for value in values] == results


def test_omit_leaves_the_column_out_and_is_never_a_value() -> None:
    assert _transform({"a": "N/A", "b": 1}, ("a", "{{ omit if a == 'N/A' else a }}")) == {"b": 1}
    with pytest.raises(InvalidRowError, match="whole result"):
        _transform({}, ("a", "serial {{ omit }}"))


@pytest.mark.parametrize("expression", ["{{ a | omit_unknown }}", "{{ omit if a is unknown else a }}"])
def test_only_markers_are_unknown(expression: str) -> None:
    for marker in (" n/A ", "Unknown", -1, -1.0, "-1"):
        assert _transform({"a": marker}, ("a", expression)) == {}
    for value in ("007", "", None, 0, False, -10, "NA", ["-"]):
        assert _transform({"a": value}, ("a", expression)) == {"a": value}
    assert transforms.is_deterministic([TransformTable(field="a", expression=expression)])


@pytest.mark.parametrize(
    ("cell", "result"),
    [
        ("110-112,20", ["110", "111", "112", "20"]),
        (" 110 - 111 , 111, 7-7,", ["110", "111", "7"]),
        ([20, "4093-4094"], [20, "4093", "4094"]),
        ("12-10,0-2,4094-4095,1-2-3,10-,all", ["12-10", "0-2", "4094-4095", "1-2-3", "10-", "all"]),
        ("[10, 20]", "[10, 20]"),
        ("", ""),
        (None, None),
    ],
)
def test_only_valid_ranges_of_vlans_are_expanded(cell: Any, result: Any) -> None:
    assert _transform({"a": cell}, ("a", "{{ a | expand_vlans }}"))["a"] == result


@pytest.mark.parametrize(
    ("address", "mask", "result"),
    [
        ("10.0.0.1", "255.255.255.252", "10.0.0.1/30"),
        ("10.0.0.1", 24, "10.0.0.1/24"),
        ("10.0.0.1 ", " /24", "10.0.0.1/24"),
        ("10.0.0.1", "10.0.0.0/24", "10.0.0.1/24"),
        ("10.0.0.1/24", "255.255.255.0", "10.0.0.1/24"),
        ("2001:db8::1/64", "", "2001:db8::1/64"),
    ],
)
def test_mask_becomes_the_length_of_its_address(address: str, mask: Any, result: str) -> None:
    assert _transform({"a": address, "m": mask}, ("a", "{{ a | with_mask(m) }}"))["a"] == result


@pytest.mark.parametrize(
    ("address", "mask"),
    [("10.0.0.1", None), ("10.0.0.1", "/"), ("10.0.0.1", "255.0.255.0"), ("10.0.0.1", 33), ("10.0.0.1/24", 30)],
)
def test_blank_or_wrong_mask_fails_its_row(address: str, mask: Any) -> None:
    with pytest.raises(InvalidRowError, match="mask"):
        _transform({"a": address, "m": mask}, ("a", "{{ a | with_mask(m) }}"))


def test_unknown_cell_gets_no_default() -> None:
    row = PartialRow({"name": "sw1"}, ["Serial No."])
    steps = [("a", "{{ row.get('Serial No.') or 'none' }}"), ("b", "{{ a | upper }}"), ("c", "{{ row['name'] }}")]
    assert _transform(row, *steps) == {"name": "sw1", "c": "sw1"}


def test_transforms_chain_without_mutating_row() -> None:
    row = {"a": 1}
    assert _transform(row, ("b", "{{ a + 1 }}"), ("c", "{{ b + 1 }}")) == {"a": 1, "b": 2, "c": 3}
    assert row == {"a": 1}


@pytest.mark.parametrize(
    "expression", ["{{ missing }}", "{{ missing.part }}", "{{ a.part }}", "{{ {'x': 1}[a] }}", "{{ 1 / 0 }}"]
)
def test_failing_expression_raises_row_error(expression: str) -> None:
    with pytest.raises(InvalidRowError) as caught:
        _transform({"a": "y"}, ("b", expression))
    assert "transform of 'b'" in caught.value.message


@pytest.mark.parametrize(
    "expression",
    [
        "{{ name.upper }}-1",
        "Stock: {{ rack.items }}",
        "{{ 'a' ~ name.upper }}",
        "{{ rack.items | lower }}",
        "{{ name.upper }}",
    ],
)
def test_method_does_not_become_part_of_a_text(expression: str) -> None:
    with pytest.raises(InvalidRowError, match="is a method"):
        _transform({"name": "sw", "rack": {"items": 3}}, ("b", expression))


@pytest.mark.parametrize("expression", ["{{ tags | map(attribute='nmae') }}", "{{ [{'id': nmae}] }}", "x{{ [nmae] }}"])
def test_missing_value_inside_a_result_is_named(expression: str) -> None:
    with pytest.raises(InvalidRowError, match="nmae"):
        _transform({"tags": [{"name": "core"}]}, ("b", expression))


@pytest.mark.parametrize(
    "expression", ["{{ tags | map(attribute='name') }}", "{{ tags | join(',', attribute='name') }}"]
)
def test_attribute_of_a_list_of_peers_is_read(expression: str) -> None:
    paths = transforms.find_transform_paths(TransformTable(field="b", expression=expression))
    assert paths == {("tags",), ("tags", "name")}


@pytest.mark.parametrize(
    "expression",
    [
        "{{ ''.__class__.__mro__ }}",
        "{{ a.append(1) }}",
        "{{ a.__init__.__globals__ }}",
        "{{ cycler.__init__.__globals__.os.environ }}",
    ],
)
def test_expressions_cannot_leave_the_sandbox_or_change_the_row(expression: str) -> None:
    row: dict[str, Any] = {"a": []}
    with pytest.raises(InvalidRowError):
        _transform(row, ("b", expression))
    assert row == {"a": []}


def test_syntax_error_is_raised_at_compile_time() -> None:
    with pytest.raises(ConfigurationError):
        compile_transform(TransformTable(field="a", expression="{{ a"))


def test_entries_share_a_compiled_expression_but_keep_their_fields() -> None:
    first, second = (compile_transform(TransformTable(field=name, expression="{{ n + 1 }}")) for name in "ab")
    assert first.template is second.template
    assert apply_transforms((first, second), {"n": 1}) == {"n": 1, "a": 2, "b": 2}


def test_compiling_an_expression_does_not_change_what_it_reads() -> None:
    transform = TransformTable(field="a", expression="{{ row['first' ~ '_name'] }}")
    compile_transform(transform)
    assert transforms.computes_column_name(transform)


CUSTOM_FILTER = TransformTable(field="name", expression="{{ name | custom }}")


def install_filter(monkeypatch: pytest.MonkeyPatch, name: str, target: str) -> None:
    monkeypatch.setattr(transforms, "entry_points", lambda group: [EntryPoint(name, target, group)])
    monkeypatch.setattr(transforms, "_load_environment", transforms._load_environment.__wrapped__)
    for cached in ("_compile_expression", "_parse_expression"):  # Their results belong to the usual environment.
        monkeypatch.setattr(transforms, cached, getattr(transforms, cached).__wrapped__)


def test_transform_can_use_a_plugin_filter(monkeypatch: pytest.MonkeyPatch) -> None:
    install_filter(monkeypatch, "custom", "netutils.interface:canonical_interface_name")
    row = {"name": "Gi0/1"}
    row = apply_transforms((compile_transform(CUSTOM_FILTER),), row)
    assert row == {"name": "GigabitEthernet0/1"}
    assert transforms.find_transform_paths(CUSTOM_FILTER) == {("name",)}
    assert not transforms.can_see_whole_row(CUSTOM_FILTER)


def test_filter_that_takes_the_context_disables_field_selection(monkeypatch: pytest.MonkeyPatch) -> None:
    install_filter(monkeypatch, "custom", "jinja2.filters:do_random")
    assert transforms.can_see_whole_row(CUSTOM_FILTER)


@pytest.mark.parametrize(("name", "target"), [("custom", "missing_module:f"), ("upper", "string:capwords")])
def test_broken_or_conflicting_plugin_is_named(monkeypatch: pytest.MonkeyPatch, name: str, target: str) -> None:
    install_filter(monkeypatch, name, target)
    with pytest.raises(ConfigurationError, match=target):
        transforms.compile_transform(CUSTOM_FILTER)
