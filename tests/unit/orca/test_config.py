"""Errors in cluster.toml say what would be valid."""

import pytest

from orca.config import decode_config
from orca.errors import InvalidConfigError


@pytest.mark.parametrize(
    ("text", "allowed"),
    [
        ('[network]\ntransport = "VXLAN"', '"wireguard", "vxlan"'),
        ('[network]\ntransprot = "vxlan"', "transport, port"),
        ("[netwrok]", "network"),
        ("labels = {zone = 1}", "labels"),
    ],
)
def test_error_lists_the_valid_values_or_keys(text, allowed):
    with pytest.raises(InvalidConfigError) as caught:
        decode_config(text.encode(), filename="cluster.toml")
    assert allowed in caught.value.problems[0].allowed


@pytest.mark.parametrize(
    ("text", "word"),
    [
        ("api_port = 70000", "70000"),
        ("api_port = ", "cluster.toml"),
        ('name = "\x00', "cluster.toml"),
        ('labels = { "orca.x" = "1" }', "orca.x"),
    ],
)
def test_error_names_the_invalid_value_or_its_file(text, word):
    with pytest.raises(InvalidConfigError) as caught:
        decode_config(text.encode(), filename="cluster.toml")
    assert word in str(caught.value)
