"""Tell a shutdown of the host from a restart of the daemon."""

import pytest
import trio

from node.agent import shutdown


@pytest.mark.parametrize(
    ("state", "blocks_logins", "expected"),
    [
        ("stopping", False, True),
        ("running", False, False),
        ("degraded", True, False),  # a shutdown is scheduled
        ("starting", True, False),
        ("offline", True, True),
        ("offline", False, False),
        (None, True, True),
        (None, False, False),
    ],
)
def test_systemd_decides_and_blocked_logins_count_only_without_it(
    state, blocks_logins, expected, tmp_path, monkeypatch
):
    monkeypatch.setenv("PATH", str(tmp_path))
    monkeypatch.setattr(shutdown, "_NOLOGIN", tmp_path / "nologin")
    if blocks_logins:
        (tmp_path / "nologin").touch()
    if state is not None:
        (tmp_path / "systemctl").write_text(f"#!/bin/sh\necho {state}\n[ {state} = running ]\n")
        (tmp_path / "systemctl").chmod(0o755)
    assert trio.run(shutdown.is_host_shutting_down) is expected
