"""Large values, and when the server closes the connection."""

from collections.abc import Callable
from typing import Any

from tests.real_servers.contract.harness.case import Case, case, register
from tests.real_servers.contract.harness.session import Session, values

_MEGABYTE = 1_000_000
_GOOD = "{ ProbeTag(limit: 1) { __typename } }"


def _large(field: str, make: Callable[[str], Any]) -> Callable[[Session], None]:
    def run(t: Session) -> None:
        value = make(t.alias("x" * _MEGABYTE, "1 MB"))
        created = t.write("ProbeValueUpsert", values(name=t.name(), **{field: value})).id
        t.reconnect()  # The server closes the connection after such a write.
        t.read("ProbeValue", created, f"{field} {{ value }}")
        t.write("ProbeValueUpsert", {"id": created, **values(plain="beside it")})
        t.reconnect()
        t.read("ProbeValue", created, f"plain {{ value }} {field} {{ value }}")

    return run


for _field, _make in (
    ("area", lambda text: text),
    ("entries", lambda text: [text]),
    ("document", lambda text: {"a": text}),
):
    register(Case("large", _field, f"{_field} with 1 MB of text, kept beside an update.", _large(_field, _make)))


@case("large")
def text_that_is_indexed(t: Session) -> None:
    """A 1 MB text in an attribute that is limited to 4092 bytes."""
    t.write("ProbeValueUpsert", values(name=t.name(), plain=t.alias("x" * _MEGABYTE, "1 MB")))


@case("connection")
def behind_a_crash(t: Session) -> None:
    """[haz] After a plain-text 500 the connection closes without notice, so the next request is lost."""
    t.send_on_one_connection("a syntax error", ["mutation {", _GOOD])
    crash = f'mutation {{ ProbeTagUpsert(data: {{id: null, name: {{value: "{t.name()}"}}}}) {{ ok }} }}'
    t.send_on_one_connection("a null id", [crash, _GOOD])


@case("connection")
def behind_a_large_write(t: Session) -> None:
    """[haz] After a successful write of 0.8 MB the next request on the connection is lost, but not after 0.4 MB."""
    for label, size in (("0.4 MB", 400_000), ("0.8 MB", 800_000), ("2 MB", 2_000_000)):
        name = t.name(label)
        text = "x" * size
        write = (
            f'mutation {{ ProbeValueUpsert(data: {{name: {{value: "{name}"}}, area: {{value: "{text}"}}}}) {{ ok }} }}'
        )
        t.send_on_one_connection(label, [write, _GOOD])
        t.find("ProbeValue", {"name__value": name}, "name { value }")


@case("connection")
def behind_other_answers(t: Session) -> None:
    """The connection stays open after JSON errors of any status."""
    t.send_on_one_connection("data", [_GOOD, _GOOD])
    t.send_on_one_connection("an unknown field", ["{ ProbeTag { nothing } }", _GOOD])
    deleted = f'mutation {{ ProbeTagUpsert(data: {{id: "{t.new_id("gone")}"}}) {{ ok }} }}'
    t.send_on_one_connection("an unknown id", [deleted, _GOOD])
    t.send_on_one_connection("an unknown branch", [_GOOD, _GOOD], branch="nope")
    t.send_on_one_connection("a wrong key", [_GOOD, _GOOD], key="wrong")
