"""How the check on the newest Python chooses versions, and when it fails."""

import subprocess
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

from tests import newest_python


@pytest.mark.parametrize(
    ("wheels", "deviations"),
    [
        (["2.0", "2.1"], []),
        (["2.1"], ["example 2.0 has no wheel for this Python: using 2.1."]),
        (["1.9"], ["example 2.0 has no wheel for this Python: built from source."]),
        (["3.0"], ["example 2.0 has no wheel for this Python: built from source."]),
    ],
    ids=["pinned", "later", "only older", "only forbidden"],
)
def test_pin_without_a_wheel_takes_a_later_allowed_wheel_or_is_built(monkeypatch, wheels, deviations):
    def install_wheels(python, requirements):
        for requirement in map(Requirement, requirements):
            if not any(version in requirement.specifier for version in wheels):
                return requirement.name
        return None

    monkeypatch.setattr(newest_python, "install_wheels", install_wheels)
    monkeypatch.setattr(newest_python, "output_of", lambda *command: wheels[-1])
    allowed = {"example": SpecifierSet(">=1,<3")}
    assert newest_python.install_dependencies(Path("python"), {"example": "2.0"}, allowed) == deviations


@pytest.mark.parametrize(("arguments", "program"), [(["demo"], "demo"), ([], "pytest")])
def test_check_fails_if_the_demo_or_pytest_fails(monkeypatch, arguments, program):
    def run(command, **options):
        return subprocess.CompletedProcess(command, 3 if program in command else 0)

    for name in ("PYTHONNOUSERSITE", "PYTHONPYCACHEPREFIX"):
        monkeypatch.setenv(name, "")  # `main` sets it, and this restores it afterwards
    monkeypatch.setattr(newest_python.shutil, "which", lambda name: name)
    monkeypatch.setattr(newest_python, "newest_version", lambda: "3.99.0")
    monkeypatch.setattr(newest_python, "cached_python", lambda version: Path("python"))
    monkeypatch.setattr(newest_python, "output_of", lambda *command: "")
    monkeypatch.setattr(subprocess, "run", run)
    assert newest_python.main(arguments) == 3


def test_missing_micromamba_is_explained(monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SystemExit, match="micromamba is not on PATH"):
        newest_python.main([])
