"""Steps of `orca init` and `orca model get` that run other programs."""

import json
import os
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from orca.cli.servers import connection
from orca.cli.servers.remote.programs import StepError, run_with_progress
from orca.cli.systemd.needrestart import exemption_text
from orca.client.ssh import parse_destination
from orca.errors import NodeUnreachableError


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


def put_on_path(monkeypatch, directory, **scripts):
    for name, script in scripts.items():
        (directory / name).write_text(f"#!/bin/sh\n{script}\n")
        (directory / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{directory}:{os.environ['PATH']}")


@pytest.mark.parametrize(
    ("script", "reason", "hint"),
    [
        ("""echo 'Please login as the user "opc" rather than the user "root".'; echo""", "Please login", "opc@a:2222"),
        ("printf 'This account is currently not available.'", "not available", "ssh://root@a:2222"),
        ("echo 'Permission denied (publickey).' >&2", "Permission denied", "ssh://root@a:2222"),
    ],
)
def test_refused_login_shows_what_the_server_said(monkeypatch, tmp_path, script, reason, hint):
    put_on_path(monkeypatch, tmp_path, ssh=f"{script}; exit 142")

    host = connection.Connection(parse_destination("root@a:2222"))
    with closing(host), pytest.raises(NodeUnreachableError, match=reason) as refusal:
        host.log_in()

    assert hint in refusal.value.hint


@pytest.mark.parametrize(
    ("message", "code", "attempts"),
    [("E: Could not get lock /var/cache/apt/archives/lock", 0, 3), ("E: Unable to locate package", 1, 1)],
)
def test_installation_waits_only_for_a_lock(monkeypatch, tmp_path, message, code, attempts):
    apt_get = f"""echo >>{tmp_path}/$1; [ $(wc -l <{tmp_path}/$1) -ge 3 ] || {{ echo '{message}'; exit 100; }}"""
    put_on_path(monkeypatch, tmp_path, sleep="true", **{"apt-get": apt_get})
    script = Path(connection.__file__).with_name("install_packages.sh").read_text()
    script = script.replace("/var/cache", str(tmp_path)).replace("/run", str(tmp_path))

    done = subprocess.run(["sh", "-c", script, "sh", "git"], capture_output=True, text=True, check=False)

    assert done.returncode == code
    assert (tmp_path / "install").read_text().count("\n") == attempts
    assert (message in done.stdout) == bool(code)


def test_tunnel_of_a_context_shows_what_the_server_said(monkeypatch, tmp_path):
    put_on_path(monkeypatch, tmp_path, ssh="""sleep 0.2; echo 'Please login as the user "opc"'; echo; exit 142""")

    done = subprocess.run(
        [sys.executable, "-m", "orca", "--node", "ssh://root@a", "status"], capture_output=True, text=True, check=False
    )

    assert done.returncode
    assert 'login as the user "opc"' in done.stderr
