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
