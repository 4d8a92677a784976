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
def test_without_a_network_the_model_explains_a_known_and_an_unfamiliar_error(tmp_path):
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
    assert "finding: crash keeps restarting, probably because a required setting" in " ".join(done.stdout.split())
    summaries = re.findall(r"which may be wrong:\n((?:  .*\n)+)", done.stdout)
    assert len(summaries) == 2, done.stdout
    assert "DATABASE_URL" in summaries[0]
    assert "tax" in summaries[1]
