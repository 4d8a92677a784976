"""The values of `--since` and `--until`."""

from datetime import datetime

import pytest

from orca.cli.time_option import parse_time_ms

NOW = datetime.fromisoformat("2026-01-31T15:00").timestamp()


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("90s", "2026-01-31T14:58:30"),
        ("2h ago", "2026-01-31T13:00"),
        ("9:05", "2026-01-31T09:05"),
        ("Yesterday 23:00", "2026-01-30T23:00"),
        ("2026-01-02", "2026-01-02T00:00"),
        ("2026-01-02 03:04:05 UTC", "2026-01-02T03:04:05Z"),
        ("2026-01-02T03:04:05.678+02:00", "2026-01-02T01:04:05.678Z"),
        ("1800000000", "2027-01-15T08:00Z"),
    ],
)
def test_time_is_local_unless_it_has_a_zone(text, meant):
    assert parse_time_ms(text, NOW) == round(datetime.fromisoformat(meant).timestamp() * 1000)


@pytest.mark.parametrize("text", ["", "01/02/2026", "2026-02-30", "25:00", "soon", "-1h"])
def test_ambiguous_or_invalid_time_is_rejected(text):
    with pytest.raises(ValueError, match="such as 2h"):
        parse_time_ms(text, NOW)
