"""The destinations of `ingress.unheld_calls`, and the calls that they match."""

from ipaddress import ip_address, ip_network

import pytest

from orca.model.failover.unheld_calls import ALL_CALLS, Callee, is_unheld, parse_callee


@pytest.mark.parametrize(
    ("entry", "host", "port"),
    [
        ("db.example.com", "db.example.com", None),
        ("DB.Example.com:5432", "db.example.com", 5432),
        ("shop_db_1:65535", "shop_db_1", 65535),
        ("192.0.2.7", ip_network("192.0.2.7/32"), None),
        ("192.0.2.7:1", ip_network("192.0.2.7/32"), 1),
        ("192.0.2.7/24", ip_network("192.0.2.0/24"), None),
        ("192.0.2.0/24:5432", ip_network("192.0.2.0/24"), 5432),
        ("2001:db8::1", ip_network("2001:db8::1/128"), None),
        ("[2001:db8::1]", ip_network("2001:db8::1/128"), None),
        ("[2001:db8::/32]:5432", ip_network("2001:db8::/32"), 5432),
    ],
)
def test_entry_is_a_name_or_a_range_with_an_optional_port(entry, host, port):
    assert parse_callee(entry) == Callee(host, port)


@pytest.mark.parametrize(
    "entry",
    [
        *("", "*", "*.example.com", "5432", ":5432", "db:", "db:0", "db:65536", "db:http", "db:1:2", "db:5432/tcp"),
        *("a b", "a,b", "a..b", "db\n", "bücher.example", "https://db", "[db]:5432", "x" * 64, "a." * 127 + "b"),
        *("192.0.2.256", "192.0.2", "192.0.2.0/33", "[2001:db8::1", "fe80::1%eth0"),
    ],
)
def test_malformed_entry_is_not_read(entry):
    assert parse_callee(entry) is None


@pytest.mark.parametrize(
    ("entry", "matches"),
    [
        (ALL_CALLS, True),
        ("db.example.com", True),
        ("db.example.com.:5432", True),
        ("192.0.2.0/24", True),
        ("192.0.2.7:5432", True),
        ("db.example.com:5433", False),
        ("example.com", False),
        ("192.0.2.8", False),
        ("::/0", False),
    ],
)
def test_call_is_unheld_if_an_entry_has_its_name_or_address_and_its_port(entry, matches):
    assert is_unheld(("other", entry), ip_address("192.0.2.7"), 5432, "DB.example.com.") is matches


def test_call_by_address_matches_no_name():
    assert not is_unheld(("db.example.com",), ip_address("192.0.2.7"), 5432, "")
