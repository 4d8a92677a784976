"""Parsing of the `backup` key, which requires a volume."""

import pytest

from orca.errors import InvalidSpecError
from orca.model.spec.service import template_of
from orca.model.spec.volume_backup import SavingSpec
from tests.unit.orca.specs.test_placement import HEAD, load_one

VOLUME = 'volumes = ["data:/data"]\n'


def test_backup_takes_a_keyword_or_command_and_restarts_no_replica() -> None:
    plain = load_one(HEAD + VOLUME)
    assert load_one(HEAD + VOLUME + "backup = true").backup == SavingSpec()
    assert load_one(HEAD + VOLUME + "backup = false") == plain
    dumped = load_one(HEAD + VOLUME + 'backup = { before = "pg_dump > /data/x" }')
    assert dumped.backup == SavingSpec(before="pg_dump > /data/x")
    assert template_of(dumped) == template_of(plain)


@pytest.mark.parametrize("line", ["backup = true", 'volumes = ["data:/data:ro"]\nbackup = true'])
def test_service_without_a_volume_of_its_own_has_nothing_to_save(line: str) -> None:
    with pytest.raises(InvalidSpecError, match="no writable volume"):
        load_one(HEAD + line)
