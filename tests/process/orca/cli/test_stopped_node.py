"""What `orca upgrade` learns of a node whose unit is stopped."""

import pytest

from orca.cli.servers.remote import daemon


@pytest.mark.parametrize(
    ("script", "version", "is_stranded"), [("echo 'orca 0.5.0 (310a42d9)'", "0.5.0", False), ("exit 1", "", True)]
)
def test_version_is_that_of_the_program_in_the_unit(tmp_path, monkeypatch, script, version, is_stranded):
    program = tmp_path / "orca"
    program.write_text(f"#!/bin/sh\n{script}\n")
    program.chmod(0o755)
    (tmp_path / "orca.service").touch()
    properties = {"ExecStart": f"{{ path={program} ; argv[]={program} up --data-dir /srv ; }}"}
    monkeypatch.setattr(daemon, "unit_property", lambda _unit, name: properties.get(name, ""))
    monkeypatch.setattr(daemon, "find_daemon", lambda: None)
    monkeypatch.setattr(daemon, "UNIT_FILE", tmp_path / "orca.service")
    for name in ("SETUP_FILE", "CONFIG_FILE", "DATA_DIR"):
        monkeypatch.setattr(daemon, name, tmp_path / "absent")

    assert daemon.node_state() == daemon.NodeState(
        has_data=True, has_unit=True, version=version, is_stranded=is_stranded
    )
