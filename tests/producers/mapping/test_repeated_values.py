"""Equal cells are converted once, and cells that only look equal are not mixed up."""

from decimal import Decimal
from unittest import mock

import pytest
from jinja2 import Template

from ledger.core.distinct import MAX_KEY_LENGTH, MAX_VALUES, once_per_value
from producers.config.model import TransformTable
from producers.config.paths import ExactDecimal
from producers.config.transforms import apply_transforms, compile_transform


@pytest.mark.parametrize(
    "build", [lambda: "up", lambda: 9000, lambda: None, lambda: 1.5, lambda: {"tags": [{"id": 1}]}]
)
def test_equal_values_are_converted_once(build):
    convert = mock.Mock(side_effect=lambda value: [value])
    convert_once = once_per_value(convert)

    first, second = convert_once(build()), convert_once(build())

    assert first == [build()]
    assert second is first
    assert convert.call_count == 1


@pytest.mark.parametrize("wrap", [lambda value: value, lambda value: [{"key": value}]], ids=["plain", "nested"])
@pytest.mark.parametrize(
    "values",
    [
        [1, 1.0, True, "1", Decimal(1)],
        [0, 0.0, -0.0, False, None, ""],
        [[1], (1,)],
        [{"a": 1, "b": 2}, {"b": 2, "a": 1}],
        [Decimal("1.1"), Decimal("1.10")],
    ],
    ids=["one", "zero", "sequence", "order of keys", "digits"],
)
def test_values_that_only_compare_equal_get_their_own_results(values, wrap):
    cells = [wrap(value) for value in values]
    describe = once_per_value(repr)

    assert [describe(cell) for cell in cells] == [repr(cell) for cell in cells]


def test_subclass_is_not_taken_for_its_base():
    get_item_type = once_per_value(lambda items: type(items[0]))

    assert [get_item_type([17.9]), get_item_type([ExactDecimal(17.9)])] == [float, ExactDecimal]


def test_value_that_is_changed_later_is_converted_again():
    count, tags = once_per_value(len), ["core"]
    count(tags)
    tags.append("edge")

    assert count(tags) == 2


def test_error_is_not_remembered():
    convert_once = once_per_value(mock.Mock(side_effect=[ValueError("first call"), "result"]))

    with pytest.raises(ValueError, match="first call"):
        convert_once(["cell"])
    assert convert_once(["cell"]) == "result"


def test_result_that_cannot_be_shared_is_not_remembered():
    split = once_per_value(str.split, can_share=lambda words: not words)

    assert split("") is split("")
    assert split("a b") is not split("a b")


def test_large_value_is_not_remembered():
    convert, large = mock.Mock(), ["x" * MAX_KEY_LENGTH]
    convert_once = once_per_value(convert)

    convert_once(large)
    convert_once(large)

    assert convert.call_count == 2


def test_column_without_repeats_is_not_remembered_as_a_whole():
    convert = mock.Mock()
    convert_once = once_per_value(convert)
    for number in range(MAX_VALUES + 1):
        convert_once(number)
    convert.reset_mock()

    convert_once(0)

    convert.assert_called_once_with(0)


def transform_rows(expression, rows):
    transform = compile_transform(TransformTable(field="result", expression=expression))
    return [apply_transforms((transform,), row)["result"] for row in rows]


@pytest.mark.parametrize("column", ["site", "row.site", "row['site']", "_row.get('site')", "row['si' ~ 'te']"])
def test_transform_sees_the_cell_of_each_row(column):
    rows = [{"site": "lon"}, {"site": "ams"}, {"site": "lon"}]

    assert transform_rows(f"{{{{ {column} | upper }}}}", rows) == ["LON", "AMS", "LON"]


@pytest.mark.parametrize(
    "expression", ["{{ row['Site No.'] }}", "{{ row['site.name'] }}", "{% set read = row.get %}{{ read('Site No.') }}"]
)
def test_transform_sees_a_column_that_is_no_variable(expression):
    rows = [{"Site No.": name, "site.name": name} for name in ("lon", "ams")]

    assert transform_rows(expression, rows) == ["lon", "ams"]


@pytest.mark.parametrize(
    ("expression", "count"), [("{{ site }}", 1), ("{{ row['site'] }}", 1), ("{{ [site] | random }}", 2)]
)
def test_deterministic_transform_is_rendered_once_for_rows_that_differ_only_in_other_columns(expression, count):
    with mock.patch.object(Template, "generate", autospec=True, side_effect=Template.generate) as generate:
        results = transform_rows(expression, [{"site": "lon", "name": "a"}, {"site": "lon", "name": "b"}])

    assert results == ["lon", "lon"]
    assert generate.call_count == count


def test_lazy_result_is_not_used_up_by_an_earlier_row():
    transforms = (
        compile_transform(TransformTable(field="details", expression="{{ {'names': tags | map('upper')} }}")),
        compile_transform(TransformTable(field="result", expression="{{ details.names | join }}")),
    )

    assert [apply_transforms(transforms, {"tags": ["core"]})["result"] for _ in range(2)] == ["CORE", "CORE"]


def test_transform_returns_the_very_parent_of_each_row():
    rows = [{"_parent": {"name": "sw1"}}, {"_parent": {"name": "sw1"}}]

    assert transform_rows("{{ _parent }}", rows)[1] is rows[1]["_parent"]
