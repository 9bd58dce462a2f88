"""Secret fields are recognised by name, and masked in values and in texts that quote them."""

import pytest

from ledger.core.schema import Attribute
from ledger.plan.describe import SENSITIVE, SecretFields, format_field, format_fields, format_name, mask_value
from ledger.plan.masking import mask_quotes
from ledger.plan.values import check_value
from producers.config.secret_names import is_secret_column
from tests.support.plans.lab_schema import lab_schema

HIDDEN = [
    "password",
    "admin_password",
    "adminPassword",
    "passwd",
    "enablepassword",
    "password2",
    "user_pwd",
    "login-pass",
    "passphrase",
    "bios_passcode",
    "shared_secret",
    "clientSecret",
    "secret",
    "credentials",
    "snmp_community",
    "token",
    "api_tokens",
    "apiToken",
    "bearer",
    "session_cookie",
    "sim_pin",
    "otp",
    "psk",
    "wifi_psk",
    "wpa_key",
    "api_key",
    "apikey",
    "private_key",
    "pre_shared_key",
    "preshared_key",
    "bgp_md5_key",
    "ospf_auth_key",
    "sharedKey",
    "radius_key",
    "tacacs_keys",
    "encryption_key",
    "snmp_privacy_key",
    "license_key",
    "key",
    "snmp_ro",
    "enable_pw",
    "snmpv3_priv_key",
    "bgp_md5",
    "enable",
    "pw",
    "ilo_pw",
    "iloPw",
    "idracpw",
    "console_pw2",
    "bmc_pswd",
    "snmp_string",
    "snmpString",
    "snmp_ro_string",
    "snmp_v2c_rw_str",
    "snmp_comm",
]

SHOWN = [
    "name",
    "description",
    "keyboard",
    "primary_key_label",
    "pinned",
    "spin",
    "passive",
    "bypass_mode",
    "compass",
    "tokenizer",
    "serial",
    "vlan_id",
    "communication",
    "ssh_public_key",
    "asset_tag",
    "spinning",
    "pw_id",
    "pw_class",
    "mpls_pw",
    "pwr_draw",
    "stopword",
    "snmp_location_string",
    "snmp_comment",
    "snmp_strict",
    "version_string",
    "macro_string",
]


@pytest.mark.rules("G12")
@pytest.mark.parametrize("name", HIDDEN)
def test_secret_field_name_is_masked(name: str) -> None:
    assert mask_value(name, "hunter2") == SENSITIVE
    assert "hunter2" not in format_fields("AnyKind", {name: "hunter2"})
    assert is_secret_column(name, ["hunter2"], [])


@pytest.mark.parametrize("name", SHOWN)
def test_ordinary_name_is_shown(name: str) -> None:
    assert mask_value(name, "value") == "value"
    assert not is_secret_column(name, ["value"], [])


@pytest.mark.rules("G12")
def test_schema_decides_when_available() -> None:
    secrets = SecretFields(lab_schema())
    assert format_field("LabDevice", "secret", "hunter2", secrets=secrets) == SENSITIVE
    assert format_field("LabDevice", "name", "password", secrets=secrets) == '"password"'


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("name", "value", "is_shown"),
    [
        ("bgp_community", "65535:666", True),
        ("bgpCommunities", ["CUSTOMER-ROUTES"], True),
        ("send_community", "both", True),
        ("community", "65535:666", True),
        ("export_communities", ["65000:1:2 no-export", "target:10.0.0.1:5"], True),
        ("communities", [{"peer_kind": "RoutingBGPCommunity", "identity": {"name": "blackhole-v4"}}], True),
        ("community", {"peer_kind": "SnmpCommunityV2", "identity": {"name": "public"}}, False),
        ("community", "public", False),
        ("snmp_community", "123:456", False),
        ("roCommunity", "123:456", False),
        ("community_string", "123:456", False),
        ("bgp_community_password", "123:456", False),
    ],
)
def test_bgp_community_is_shown_and_an_snmp_one_is_not(name: str, value: object, is_shown: bool) -> None:
    assert mask_value(name, value) == (value if is_shown else SENSITIVE)
    assert (SENSITIVE not in format_fields("AnyKind", {name: value})) == is_shown


@pytest.mark.rules("G12")
def test_secret_inside_json_is_masked_in_values_and_in_texts() -> None:
    value = {"ntp": "10.0.0.1", "users": [{"name": "ada", "password": "hunter2"}]}
    assert mask_value("context", value) == {"ntp": "10.0.0.1", "users": [{"name": "ada", "password": SENSITIVE}]}
    assert "hunter2" not in format_field("AnyKind", "context", value)
    assert mask_quotes("ada has hunter2", [("context", value)]) == f"ada has {SENSITIVE}"
    assert [problem.found for problem in check_value(Attribute("note", "Text"), value)] == [SENSITIVE]


def test_object_that_is_identified_by_its_key_keeps_its_name() -> None:
    assert format_name({"key": "tier"}) == "tier"
    assert format_name({"auth_key": "hunter2"}) == SENSITIVE


ODD = "Tu\"l'ip\\é\n-4471"


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("value", "reason", "masked"),
    [  # The forms are those of Infrahub 1.11.
        (ODD, f"{ODD} must conform with the regex: '^x'", "* must conform with the regex: '^x'"),
        (
            ODD,
            f"got invalid value {{'name': 'switch-01', 'psk': {ODD!r}}}",
            "got invalid value {'name': 'switch-01', 'psk': '*'}",
        ),
        ([ODD * 30], f"value [{repr(ODD * 30)[:118]}...{repr(ODD * 30)[-119:]}]", "value ['*...*']"),
        ("val", "val is not a valid IPHost", "* is not a valid IPHost"),
        (4471, "4471 is higher than the maximum", "* is higher than the maximum"),
        ("", "A value must be provided", "A value must be provided"),
    ],
    ids=["plain", "whole input", "shortened", "short", "number", "empty"],
)
def test_reason_of_a_refused_write_keeps_all_but_the_secret(value: object, reason: str, masked: str) -> None:
    assert mask_quotes(reason, [("name", "switch-01"), ("psk", value)]) == masked.replace("*", SENSITIVE)
