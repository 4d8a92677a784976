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
def test_without_a_network_the_model_words_the_facts_of_an_alert(tmp_path):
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
    assert "crash logs “error: environment variable DATABASE_URL is not set”" in " ".join(done.stdout.split())
    summaries = re.findall(r"Summary by the model .*:\n((?:  .*\n)+)", done.stdout)
    assert len(summaries) == 1, done.stdout
    assert "restart" in summaries[0]
    assert "because" not in summaries[0]
