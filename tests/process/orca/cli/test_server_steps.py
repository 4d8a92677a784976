"""Steps of `orca init` and `orca model get` that run other programs."""

import json
import os
import queue
import subprocess

import pytest

from orca.cli.servers.remote.programs import StepError, run_with_progress
from orca.cli.systemd.needrestart import exemption_text
from orca.weights.download_progress import reporting_growth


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


def test_download_reports_only_what_it_has_added(tmp_path):
    (tmp_path / "models").mkdir()
    (tmp_path / "models/earlier.gguf").write_bytes(os.urandom(2**20))
    (tmp_path / "part").write_bytes(os.urandom(2 * 2**20))
    lines = queue.Queue()

    with reporting_growth(tmp_path / "models", lines.put, interval_s=0.01):
        (tmp_path / "part").rename(tmp_path / "models/.part")
        first_growth = next(line for line in iter(lines.get, None) if not line.startswith("0 "))

    assert first_growth == "2.0 MiB written so far"
