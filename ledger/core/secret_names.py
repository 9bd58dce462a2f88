"""Recognise the field and column names that suggest a secret (ADR 0094).

``init`` does not map a column with such a name, and ``plan`` warns about such names. The values of these fields are
masked.

The names ``community`` and ``enable`` are ambiguous, so their values are inspected too. A ``community`` is a password
in SNMP but not in BGP. ``enable`` is a password in Oxidized but a flag elsewhere.
"""

import re
from functools import lru_cache
from typing import Any

_SECRET = re.compile(
    r"pass(word|wd|phrase|code)|secret|token|credential|plaintext|ciphertext|(auth|crypto|priv)pass"
    r"|(pass|pwd|pswd|psk)(?![a-z])|(?<![a-z])(pin|otp|bearer|cookie|pword|passw)(?![a-z])"
    r"|(auth|priv|crypto|enable|admin|root|user|login|ilo|drac|ipmi|bmc|bios|ssh|snmp|wifi).?pw(?![a-z])"
    r"|(?<![a-z])pw(.?(\d+|hash|old|new))?$"  # In pw_id or pw_class, it is a pseudowire.
    r"|snmp.?(v?[123]c?.?)?((r[ow]|read|write|trap)(.?(only|write))?.?)?(str|strings?|comm)(?![a-z])"
    r"|(?<![a-z])r[ow].?string|snmp.?v?[123]c?.?r[ow]$"
    r"|snmp.*communit|(?<![a-z])(r[ow]|read|write|trap|v[12]c?).?communit|community.?(string|r[ow]$|read|write)"
    r"|snmp.?r[ow]$|snmp.*(auth|priv)$|(bgp|ospf|isis|auth).?md5"
    r"|(auth|authentication|api|access|priv|private|privacy|crypto|shared|encryption|signing|session|licen[cs]e"
    r"|md5|hmac|tacacs|radius|wpa|wep|bgp|ospf).?key"
)
_ANY_KEY = re.compile(r"(?<![a-z])keys?$")
_ORDINARY_WORD = re.compile(
    r"(by.?|com|over|under|sur|tres|low|high|band|multi)pass(?![a-z])|tokeni[sz]er|public.?keys?"
    r"|(mpls|l2vpn|evpn|vpls|vpws|spoke|mesh).?pw(?![a-z])"  # Pseudowires.
    r"|\b_key$"  # The name of a row in a JSON object.
)
_WORD_START = re.compile(r"(?<=[a-z0-9])(?=[A-Z])")

_COMMUNITY = re.compile(r"(?<![a-z])communit(y|ies)(?![a-z])")
_BGP_WORD = re.compile(r"bgp|(?<![a-z])(route|send|standard|large|extended)(?![a-z])")
_BGP_COMMUNITY = re.compile(
    r"(?:(?:target|origin|rt|soo|large):)?[\d.*]+L?(?::[\d.*]+){1,2}"
    r"|no[_-]?(?:export(?:[_-]subconfed)?|advertise|peer)|local[_-]as|blackhole|graceful[_-]shutdown|additive",
    re.IGNORECASE,
)
"""A standard, extended or large community, such as ``65000:100``, or the name of a well-known one."""

_FLAGS = frozenset({"", "true", "false", "yes", "no", "y", "n", "on", "off", "0", "1", "enabled", "disabled"})


@lru_cache(maxsize=4096)
def is_secret_name(name: str) -> bool:
    """Return whether a name suggests a password, a token or a key, regardless of the value."""
    return _matches(_SECRET, name) or _matches(_ANY_KEY, name)


@lru_cache(maxsize=4096)
def is_plain_key(name: str) -> bool:
    """Return whether a name looks secret only because it ends in "key".

    As an identifier, such a field is not secret.
    """
    return is_secret_name(name) and not _matches(_SECRET, name)


@lru_cache(maxsize=4096)
def is_community(name: str) -> bool:
    """Return whether a name refers to a community without indicating BGP."""
    return _matches(_COMMUNITY, name) and not _matches(_BGP_WORD, name)


def is_enable(name: str) -> bool:
    """Return whether a field, or the last part of a path, is called ``enable``."""
    return name.lower().rpartition(".")[2] == "enable"


def is_enable_password(name: str, value: Any) -> bool:
    """Return whether a field is called ``enable``, and has a text that is not a flag."""
    if not is_enable(name):
        return False
    items = value if isinstance(value, list) else [value]
    return any(isinstance(item, str) and item.strip().lower() not in _FLAGS for item in items)


def lists_bgp_communities(text: str) -> bool:
    """Return whether every word of a text has the form of a BGP community."""
    return all(map(_BGP_COMMUNITY.fullmatch, text.replace(",", " ").split()))


def _matches(pattern: re.Pattern[str], name: str) -> bool:
    spellings = (name, _WORD_START.sub("_", name))  # The capital can start a word, as in adminPass, or not: PassWord.
    return any(pattern.search(_ORDINARY_WORD.sub("", spelling.lower())) for spelling in spellings)
