"""Orca installed from a wheel, in a fresh environment that cannot see the checkout or the development tools."""

import json
import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from functools import partial
from importlib.metadata import distribution
from pathlib import Path

import pytest

from orca.bundle.own_code import pack_release
from orca.weights.download import import_folder
from tests.support.bundles import engine_archive
from tests.support.constraints import NODE, parse_pins
from tests.support.llama_model import TinyModel
from tests.support.paths import ROOT
from tests.unit.project.tidy import TOP_LEVEL

pytestmark = [
    pytest.mark.long,
    pytest.mark.docker,
    pytest.mark.model,
    pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd-analyze"),
]
COMMIT = "0123456789" * 4


def run(*command, cwd, code=0, **variables):
    environ = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
    done = subprocess.run(
        command, cwd=cwd, env=environ | variables, input="", capture_output=True, text=True, timeout=480, check=False
    )
    assert done.returncode == code, done.stdout + done.stderr
    return done


def install_wheel(directory, environment):
    """Build and install the wheel. The node's pinned dependencies are linked, to save the download."""
    source = directory / "source"
    source.mkdir()
    for name in TOP_LEVEL - {"tests"} | {".mkdocs"}:
        if (ROOT / name).is_dir():
            shutil.copytree(ROOT / name, source / name, ignore=shutil.ignore_patterns("__pycache__", "manual.zip"))
        else:
            shutil.copy(ROOT / name, source)
    (source / ".git").mkdir()
    (source / ".git/HEAD").write_text("ref: refs/heads/main\n")
    (source / ".git/packed-refs").write_text(f"{COMMIT} refs/heads/main\n")
    pip = (sys.executable, "-m", "pip", "--disable-pip-version-check")
    run(*pip, "wheel", "--no-deps", "--no-build-isolation", "--no-index", source, cwd=directory)
    shutil.rmtree(source)

    venv.create(environment, symlinks=True)
    packages = Path(sysconfig.get_path("purelib", vars={"base": str(environment)}))
    for pinned in map(distribution, parse_pins((ROOT / NODE).read_text())):
        for name in {file.parts[0] for file in pinned.files} - {"..", "__pycache__"}:
            if not (packages / name).exists():
                (packages / name).symlink_to(pinned.locate_file(name))
    (wheel,) = directory.glob("orca-*.whl")
    run(*pip, "--python", environment / "bin/python", "install", "--no-index", "--no-compile", wheel, cwd=directory)


def check_model_runtime(orca, directory):
    """The environment has neither llama.cpp nor a package index. The engine is the one that this user has built."""
    engine_archive()
    model = import_folder(TinyModel().write(directory / "tiny"), directory / "converted")
    settings = {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": str(directory), "ORCA_MODELS_DIR": str(directory / "models")}
    get = partial(run, orca, "model", "get", "--local", cwd="/", **settings)
    assert "--yes" in get(code=5).stderr
    assert "pip failed" in get("--yes", code=5).stderr
    assert json.loads(get(model, "--yes", "--json").stdout) == {
        "models": [{"file": str(directory / "models" / model.name), "bytes": model.stat().st_size}],
        "llama_cpp": True,
    }


def test_installed_wheel_produces_a_valid_unit_and_runs_the_demo(tmp_path):
    environment = tmp_path / "my env %i"
    install_wheel(tmp_path, environment)
    orca = environment / "bin/orca"

    unit = run(orca, "system", "install", "--print", "--data-dir", "data", cwd=tmp_path).stdout
    assert f'ExecStart=":{tmp_path}/my env %%i/bin/python" -m orca up --data-dir {tmp_path}/data\n' in unit
    assert "PYTHONPATH" not in unit
    (tmp_path / "orca.service").write_text(unit)
    assert "orca.service" not in run("systemd-analyze", "verify", "orca.service", cwd=tmp_path).stderr
    module = run(environment / "bin/python", "-c", "import orca.cli.systemd.reload as m; print(m.__file__)", cwd="/")
    assert module.stdout.startswith(str(environment))

    assert f"({COMMIT[:12]})" in run(orca, "--version", cwd="/").stdout
    list_files = "from orca.bundle.own_code import pack_release; print(*pack_release().files)"
    assert set(run(environment / "bin/python", "-c", list_files, cwd="/").stdout.split()) == set(pack_release().files)
    read_page = "from node.api.dashboard.manual import read_manual_file; print(read_manual_file('index.html'))"
    assert "Orca manual" in run(environment / "bin/python", "-c", read_page, cwd="/").stdout
    check_model_runtime(orca, tmp_path)

    demo = run(orca, "demo", cwd=tmp_path).stdout
    assert "Hello from a container that Orca runs!" in demo
    assert "recovered: the service responds again" in demo
