"""Deadline files that a daemon writes for the watchdog, and how the next daemon reads them."""

import json
from pathlib import Path

import pytest

from node.workloads.singletons import watchdog
from node.workloads.singletons.watchdog_deadlines import Deadlines
from orca.errors import NotAvailableError
from orca.model.ids import AllocationId
from orca.model.units import Instant

A, B = AllocationId("a"), AllocationId("b")


def test_next_daemon_finds_the_latest_deadlines_and_not_removed_ones(tmp_path: Path) -> None:
    noted = Deadlines(tmp_path / "leases", "", ())
    assert noted.load() == {}
    noted.extend(A, Instant(10.5))
    noted.extend(A, Instant(20.25))
    noted.extend(B, Instant(30.0))
    noted.forget(B)
    noted.forget(B)
    assert Deadlines(tmp_path / "leases", "", ()).load() == {A: 20.25}


@pytest.mark.parametrize("content", ["", "{", "[]", '{"boot": "another", "until_s": 1.0}', '{"until_s": 1.0}'])
def test_unreadable_or_previous_boot_deadlines_are_not_trusted(tmp_path: Path, content: str) -> None:
    noted = Deadlines(tmp_path, "", ())
    (tmp_path / f"a{watchdog.SUFFIX}").write_text(content)
    assert noted.load() == {}


def test_deadline_file_records_its_boot_id(tmp_path: Path) -> None:
    Deadlines(tmp_path, "", ()).extend(A, Instant(1.0))
    assert json.loads((tmp_path / f"a{watchdog.SUFFIX}").read_text())["boot"] == watchdog.boot_id()


def test_unwritable_deadline_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    noted = Deadlines(tmp_path / "file" / "leases", "", ())
    with pytest.raises(NotAvailableError, match="lease deadline"):
        noted.extend(A, Instant(1.0))
    with pytest.raises(NotAvailableError, match="watchdog"):
        noted.ensure_watchdog()
