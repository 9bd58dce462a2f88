"""Random mutations of a plan's bytes, lines and JSON values."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from random import Random
from typing import Any, Literal

from tests.security.fuzz.artifacts.checker import CANARY
from tests.security.fuzz.artifacts.files import (
    Artifact,
    decode_lines,
    encode,
)
from tests.security.fuzz.artifacts.repairs import REPAIRS
from tests.security.fuzz.artifacts.values import NAMES, TEXTS, TOKENS, any_value

FileName = Literal["manifest", "operations", "coverage"]
MAX_SIZE = 200_000
"""The maximum size of a mutated file. The corpus covers larger ones."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """A named mutation."""

    name: str
    damage: Callable[[Artifact, Random], Artifact]


def mutate(start: Artifact, rng: Random) -> tuple[Artifact, str]:
    """Apply one to three mutations and one repair. Return the artifact and the names of the steps."""
    artifact = start
    steps = []
    for _ in range(rng.choice((1, 1, 1, 2, 3))):
        mutation = rng.choice(MUTATIONS)
        artifact = mutation.damage(artifact, rng)
        steps.append(mutation.name)
    repair = rng.choice(REPAIRS)
    steps.append(repair.__name__)
    return repair(artifact, rng), "+".join(steps)


# --- bytes --------------------------------------------------------------------------------------------------------


def _file(rng: Random) -> FileName:
    names: tuple[FileName, ...] = ("operations", "operations", "operations", "manifest", "manifest", "coverage")
    return rng.choice(names)


def _on_bytes(change: Callable[[bytes, Random], bytes]) -> Callable[[Artifact, Random], Artifact]:
    def damage(artifact: Artifact, rng: Random) -> Artifact:
        name = _file(rng)
        data: bytes | None = getattr(artifact, name)
        return artifact if data is None else _with(artifact, name, change(data, rng)[:MAX_SIZE])

    return damage


def _with(artifact: Artifact, name: FileName, data: bytes | None) -> Artifact:
    match name:
        case "manifest":
            return replace(artifact, manifest=data)
        case "operations":
            return replace(artifact, operations=data)
        case "coverage":
            return replace(artifact, coverage=data)


def _flip_bit(data: bytes, rng: Random) -> bytes:
    if not data:
        return b"\x00"
    at = rng.randrange(len(data))
    return data[:at] + bytes([data[at] ^ (1 << rng.randrange(8))]) + data[at + 1 :]


def _insert_token(data: bytes, rng: Random) -> bytes:
    at = rng.choice((0, len(data), rng.randrange(len(data) + 1)))
    return data[:at] + rng.choice(TOKENS) + data[at:]


def _replace_range(data: bytes, rng: Random) -> bytes:
    start = rng.randrange(len(data) + 1)
    stop = min(len(data), start + rng.choice((1, 2, 8, 64)))
    return data[:start] + rng.choice((b"", *TOKENS)) + data[stop:]


def _repeat_range(data: bytes, rng: Random) -> bytes:
    start = rng.randrange(len(data) + 1)
    part = data[start : start + rng.choice((1, 4, 40, 400))]
    return data[:start] + part * rng.choice((2, 3, 20)) + data[start:]


def _truncate(data: bytes, rng: Random) -> bytes:
    return data[: rng.randrange(len(data) + 1)]


def _reencode(data: bytes, rng: Random) -> bytes:
    text = data.decode("utf-8", "replace")
    encoding = rng.choice(("utf-16", "utf-16-le", "utf-32", "utf-8-sig", "latin-1", "cp1252", "utf-7"))
    return text.encode(encoding, "replace")


def _line_ends(data: bytes, rng: Random) -> bytes:
    return data.replace(b"\n", rng.choice((b"\r\n", b"\r", b"\n\n", b" \n", b"\xe2\x80\xa8", b"\x0b\n", b"")))


def _absent(artifact: Artifact, rng: Random) -> Artifact:
    return _with(artifact, _file(rng), rng.choice((None, b"", b"\n", b"null", b"{}", b"[]", b"\x00" * 100)))


def _swapped_files(artifact: Artifact, rng: Random) -> Artifact:
    if rng.random() < 0.5:
        return replace(artifact, manifest=artifact.operations, operations=artifact.manifest)
    return replace(artifact, operations=artifact.coverage, coverage=artifact.operations)


# --- lines --------------------------------------------------------------------------------------------------------


def _on_lines(change: Callable[[list[bytes], Random], list[bytes]]) -> Callable[[Artifact, Random], Artifact]:
    def damage(artifact: Artifact, rng: Random) -> Artifact:
        name: FileName = rng.choice(("operations", "operations", "coverage"))
        data: bytes | None = getattr(artifact, name)
        if not data:
            return artifact
        lines = data.split(b"\n")[:-1] or [data]
        return _with(artifact, name, b"".join(line + b"\n" for line in change(lines, rng))[:MAX_SIZE])

    return damage


def _drop_line(lines: list[bytes], rng: Random) -> list[bytes]:
    at = rng.randrange(len(lines))
    return lines[:at] + lines[at + 1 :]


def _double_line(lines: list[bytes], rng: Random) -> list[bytes]:
    at, to = rng.randrange(len(lines)), rng.randrange(len(lines) + 1)
    return [*lines[:to], lines[at], *lines[to:]]


def _shuffle(lines: list[bytes], rng: Random) -> list[bytes]:
    return rng.sample(lines, len(lines))


def _many_lines(lines: list[bytes], rng: Random) -> list[bytes]:
    return lines + [rng.choice((b"", b"{}", b"[]", b"0", b" ", lines[0]))] * rng.choice((1, 3, 200))


def _reformat(lines: list[bytes], rng: Random) -> list[bytes]:
    """Re-encode one line in a non-canonical way."""
    at = rng.randrange(len(lines))
    try:
        value = json.loads(lines[at])
    except (ValueError, RecursionError):
        return lines
    encoders: tuple[Callable[[], str], ...] = (
        lambda: json.dumps(value, sort_keys=True, ensure_ascii=True, separators=(",", ":")),
        lambda: json.dumps(value, sort_keys=True, ensure_ascii=False),
        lambda: json.dumps(value, sort_keys=False, ensure_ascii=False, separators=(",", ":")) + " ",
        lambda: (
            json.dumps(dict(reversed(list(value.items()))), ensure_ascii=False, separators=(",", ":"))
            if isinstance(value, dict)
            else " 1"
        ),
        lambda: json.dumps(value, sort_keys=True, ensure_ascii=False, separators=(",", ":")).replace(
            '"tier":', '"tier":0e'
        ),
        lambda: json.dumps(value, sort_keys=True, ensure_ascii=False, separators=(",", ":")).replace("/", "\\/"),
    )
    lines[at] = rng.choice(encoders)().encode("utf-8", "surrogatepass")
    return lines


def _double_key(lines: list[bytes], rng: Random) -> list[bytes]:
    """Insert a key, possibly a duplicate, into a random object."""
    at = rng.randrange(len(lines))
    places = [index for index, byte in enumerate(lines[at]) if byte == ord("{")]
    if places:
        place = rng.choice(places) + 1
        key = rng.choice(NAMES)
        lines[at] = lines[at][:place] + encode(key) + b":" + encode(any_value(rng, 1)) + b"," + lines[at][place:]
    return lines


# --- trees --------------------------------------------------------------------------------------------------------


def _on_tree(change: Callable[[Any, Random], None]) -> Callable[[Artifact, Random], Artifact]:
    """Wrap a change to the decoded manifest or to one decoded record."""

    def damage(artifact: Artifact, rng: Random) -> Artifact:
        name = _file(rng)
        data: bytes | None = getattr(artifact, name)
        if name == "manifest":
            document = artifact.document
            change(document, rng)
            return replace(artifact, manifest=_encode_with_tokens(document, rng))
        records = decode_lines(data)
        if not records:
            return artifact
        at = rng.randrange(len(records))
        holder = [records[at]]
        change(holder[0] if isinstance(holder[0], dict | list) else holder, rng)
        lines = [
            _encode_with_tokens(record, rng) if index == at else encode(record) for index, record in enumerate(records)
        ]
        return _with(artifact, name, b"".join(line + b"\n" for line in lines)[:MAX_SIZE])

    return damage


def _encode_with_tokens(value: Any, rng: Random) -> bytes:
    """Encode a value, replacing placeholders with raw tokens."""
    if rng.random() < 0.1:
        return json.dumps(value, sort_keys=True, separators=(",", ":")).encode()  # escapes instead of raw surrogates
    data = encode(value)
    for token in (b"NaN", b"-Infinity", b"1e400", b"9" * 5000, b"1E2", b"[" * 100_000):
        data = data.replace(b'"@' + token[:20] + b'@"', token)
    return data


def _containers(value: Any) -> list[Any]:
    containers = [value] if isinstance(value, dict | list) else []
    for item in containers:
        containers += [
            inner for inner in (item.values() if isinstance(item, dict) else item) if isinstance(inner, dict | list)
        ]
    return containers


def _set_value(tree: Any, rng: Random) -> None:
    place = rng.choice(_containers(tree) or [[0]])
    if isinstance(place, dict) and place:
        place[rng.choice(sorted(place))] = any_value(rng)
    elif isinstance(place, list) and place:
        place[rng.randrange(len(place))] = any_value(rng)


def _add_key(tree: Any, rng: Random) -> None:
    place = rng.choice(_containers(tree) or [[0]])
    if isinstance(place, dict):
        place[rng.choice((*NAMES, *TEXTS))] = any_value(rng)
    else:
        place.append(any_value(rng))


def _drop_key(tree: Any, rng: Random) -> None:
    place = rng.choice(_containers(tree) or [[0]])
    if isinstance(place, dict) and place:
        del place[rng.choice(sorted(place))]
    elif isinstance(place, list) and place:
        del place[rng.randrange(len(place))]


def _rename_key(tree: Any, rng: Random) -> None:
    place = rng.choice(_containers(tree) or [[0]])
    if isinstance(place, dict) and place:
        place[rng.choice((*NAMES, *TEXTS))] = place.pop(rng.choice(sorted(place)))


def _swap_values(tree: Any, rng: Random) -> None:
    one, other = (rng.choice(_containers(tree) or [[0]]) for _ in range(2))
    if isinstance(one, dict) and isinstance(other, dict) and one and other:
        here, there = rng.choice(sorted(one)), rng.choice(sorted(other))
        one[here], other[there] = json.loads(json.dumps(other[there])), json.loads(json.dumps(one[here]))


def _plant_secret(tree: Any, rng: Random) -> None:
    """Put the canary in a password attribute or in the destination binding."""
    if not isinstance(tree, dict):
        return
    if "payload" in tree or "kind" in tree:
        tree["kind"] = "LabDevice"
        tree.setdefault("payload", {})
        if isinstance(tree["payload"], dict):
            tree["payload"]["secret"] = CANARY
    elif "run_id" in tree:
        binding = tree.get("destination_binding")
        if isinstance(binding, dict):
            place = rng.randrange(3)
            if place == 0:
                binding["url"] = f"http://ada:{CANARY}@infrahub.example:8000"
            elif place == 1:
                binding["token"] = CANARY
            else:
                binding["url"] = f"http://infrahub.example:8000/?token={CANARY}"


MUTATIONS = (
    Mutation("flip", _on_bytes(_flip_bit)),
    Mutation("insert", _on_bytes(_insert_token)),
    Mutation("replace", _on_bytes(_replace_range)),
    Mutation("repeat", _on_bytes(_repeat_range)),
    Mutation("cut", _on_bytes(_truncate)),
    Mutation("reencode", _on_bytes(_reencode)),
    Mutation("line-ends", _on_bytes(_line_ends)),
    Mutation("absent", _absent),
    Mutation("swapped", _swapped_files),
    Mutation("drop-line", _on_lines(_drop_line)),
    Mutation("double-line", _on_lines(_double_line)),
    Mutation("shuffle", _on_lines(_shuffle)),
    Mutation("many-lines", _on_lines(_many_lines)),
    Mutation("respell", _on_lines(_reformat)),
    Mutation("double-key", _on_lines(_double_key)),
    *(Mutation("set", _on_tree(_set_value)) for _ in range(4)),
    *(Mutation("add", _on_tree(_add_key)) for _ in range(2)),
    Mutation("drop-key", _on_tree(_drop_key)),
    Mutation("rename", _on_tree(_rename_key)),
    Mutation("swap", _on_tree(_swap_values)),
    Mutation("secret", _on_tree(_plant_secret)),
)
