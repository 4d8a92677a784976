"""Steps of `orca init` and `orca model get` that run other programs."""

import json
import os
import queue
import subprocess
import sys

import pytest

from orca.cli.servers.prerequisites import packages_to_install, parse_survey
from orca.cli.servers.remote.programs import StepError, run_with_progress
from orca.cli.systemd.needrestart import exemption_text
from orca.errors import InvalidRequestError
from orca.weights import runtime_packages
from orca.weights.download_progress import reporting_growth
from tests.support.paths import ROOT

PYTHON_NAMES = ("python3", *(f"python3.{minor}" for minor in range(11, 16)))
OTHER_PYTHON = """#!{python}
import collections, importlib.util, shutil, sys, sysconfig
sysconfig.get_path = lambda name: {headers!r}
shutil.which = lambda name: {has_compiler}
sys.version_info = collections.namedtuple("Version", "major minor micro releaselevel")(3, {minor}, 0, {level!r})
exec(sys.argv[-1])
"""


def survey_with(directory, pythons, *, has_compiler=False):
    """Survey this machine as if it had these `(minor, level)` by name, and every other Python were 3.10."""
    (directory / "Python.h").touch()
    for name in PYTHON_NAMES:
        minor, level = pythons.get(name, (10, "final"))
        values = {"minor": minor, "level": level, "has_compiler": has_compiler, "headers": str(directory)}
        (directory / name).write_text(OTHER_PYTHON.format(python=sys.executable, **values))
        (directory / name).chmod(0o755)

    environ = {"PATH": f"{directory}:{os.environ['PATH']}"}
    survey = parse_survey(subprocess.check_output(["sh", ROOT / "orca/cli/servers/survey.sh"], env=environ, text=True))
    return survey._replace(missing="python" if "python" in survey.missing.split() else "")


def test_ubuntu_22_04_is_told_how_to_get_a_python_and_then_uses_it(tmp_path):
    pythons = {"python3.11": (11, "candidate")}
    survey = survey_with(tmp_path, pythons)._replace(system="ubuntu 22.04")
    with pytest.raises(InvalidRequestError) as raised:
        packages_to_install("n1", survey, needs_docker=True)
    assert "apt-get install python3.12-venv" in raised.value.hint

    survey = survey_with(tmp_path, pythons | {"python3.12": (12, "final")})

    assert (survey.python, survey.missing) == (str(tmp_path / "python3.12"), "")


def test_python_3_15_needs_a_compiler_or_an_earlier_python(tmp_path):
    newest = {"python3": (15, "final")}
    with pytest.raises(InvalidRequestError, match="lmdb has no wheel"):
        packages_to_install("n1", survey_with(tmp_path, newest)._replace(system="fedora 45"), needs_docker=True)

    assert not survey_with(tmp_path, newest, has_compiler=True).missing
    assert survey_with(tmp_path, newest | {"python3.13": (13, "final")}).python.endswith("python3.13")


@pytest.mark.parametrize("unit", ["orca.service", "orca@node-2.service"])
def test_needrestart_skips_only_the_nodes_unit_and_keeps_its_own_exemptions(unit):
    program = f"""
        use strict;
        my %nrconf = (override_rc => {{qr(^docker) => 0}});
        {exemption_text(unit)}
        my $rules = $nrconf{{override_rc}};
        for my $unit (@ARGV) {{ print "$unit\\n" if grep {{ $unit =~ /$_/ && !$rules->{{$_}} }} keys %$rules }}
    """

    skipped = subprocess.check_output(["perl", "-e", program, unit, "docker.service", f"my-{unit}"], text=True)

    assert skipped.split() == [unit, "docker.service"]


def test_long_step_reports_its_lines_and_then_its_error(capsys):
    script = "echo result; printf 'working\\nerror: no space\\nhint: free some\\n' >&2; exit 1"

    with pytest.raises(StepError, match="cannot install: no space") as raised:
        run_with_progress("install", "sh", "-c", script, env=os.environ)

    assert raised.value.hint == "free some"
    assert json.loads(capsys.readouterr().out.splitlines()[0]) == {"progress": "working"}


@pytest.mark.parametrize("steps", [("1/200", "100/200", "101/200", "200/200"), ("  1%", " 50%", " 51%", "100%")])
def test_compiling_shows_percentages_instead_of_the_compilers_lines(steps, tmp_path, capsys):
    (tmp_path / "builder.py").write_text("".join(f"print('  [{step}] Building CXX object')\n" for step in steps))

    runtime_packages._run_module("builder", PYTHONPATH=str(tmp_path))

    assert capsys.readouterr().err == "compiling llama.cpp: 50 %\ncompiling llama.cpp: 100 %\n"


def test_download_reports_only_what_it_has_added(tmp_path):
    (tmp_path / "models").mkdir()
    (tmp_path / "models/earlier.gguf").write_bytes(os.urandom(2**20))
    (tmp_path / "part").write_bytes(os.urandom(2 * 2**20))
    lines = queue.Queue()

    with reporting_growth(tmp_path / "models", lines.put, interval_s=0.01):
        (tmp_path / "part").rename(tmp_path / "models/.part")
        first_growth = next(line for line in iter(lines.get, None) if not line.startswith("0 "))

    assert first_growth == "2.0 MiB written so far"
