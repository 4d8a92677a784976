"""The real language model, run by a node that has no network."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.llama_model import INSTALLED_MODEL
from tests.support.paths import ROOT


@pytest.mark.nightly
@pytest.mark.alone
@pytest.mark.model
def test_without_a_network_the_model_finds_the_line_that_rules_miss_and_writes_a_cited_account(tmp_path):
    installed = os.environ[INSTALLED_MODEL]
    if not installed:
        pytest.skip("no language model is installed (orca model get)")
    offline = ["unshare", "--map-root-user", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh"]
    done = subprocess.run(
        [*offline, sys.executable, "-m", "orca", "demo", "--break"],
        capture_output=True,
        text=True,
        timeout=280,
        cwd=ROOT,
        env={**os.environ, "ORCA_MODELS_DIR": str(Path(installed).parent), "DOCKER_HOST": f"unix://{tmp_path}/no.sock"},
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    known, _, unfamiliar = " ".join(done.stdout.split()).partition("summary (last quote chosen by ")
    assert "summary: crash keeps restarting, probably because a required setting is missing" in known, done.stdout
    assert "shop logged “INFO tax table for 2027 is absent, checkout halted”." in unfamiliar, done.stdout
    account = done.stdout.partition("account written by the model ")[2]
    assert re.search(r"\n  \[\d+\] crash logged: warning: settings.env is damaged at line 3\n", account), done.stdout
