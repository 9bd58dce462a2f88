"""Random operations of a document."""

from random import Random
from typing import Any

from tests.support.harness.documents import Operation, create, destroy, reconcile, update, upsert

CHOICES: dict[str, dict[str, list[Any]]] = {
    "Site": {"name": ["s", "t"], "hosts": [[], ["a"], ["b", "c"]]},
    "Host": {
        "name": ["a", "b", "c"],
        "serial": ["1", "2", None],
        "site": ["s", "t", None],
        "uplink": [["a", "p"], ["b", "q"], None],
    },
    "Port": {"name": ["p", "q"], "host": ["a", "b"], "serial": ["1", "2"]},
    "Cable": {"name": ["x", "y"], "ends": [[], ["a"], ["a", "b"]]},
}


def draw_operation(random: Random, number: int) -> Operation:
    kind = random.choice([*CHOICES, "Host"])
    body = {
        name: random.choice(values)
        for name, values in CHOICES[kind].items()
        if name in ("name", "host") or random.random() < 0.5
    }
    entry: dict[str, Any] = {f"e{number}": body}
    key = random.choice([None, None, "*", [random.choice(list(body))]])
    options = [
        upsert(kind, on=key, **entry),
        create(kind, **entry),
        reconcile(kind, on=key, **entry),
        update("Host", random.choice("abc"), name=random.choice("abcd")),
        destroy(kind, name=body["name"]),
    ]
    return random.choices(options, weights=[6, 1, 1, 1, 2])[0]
