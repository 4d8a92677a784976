"""`orca model get` and `orca doctor` notice a failing engine, with the real worker process and a tiny model."""

import json
import os
import subprocess
import sys

import pytest

from orca.weights.model_paths import list_models
from tests.support.llama_model import TinyModel
from tests.support.local_cluster import running_cluster
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = [pytest.mark.model, pytest.mark.long]
DIES_IN_A_BATCH = """
import llama_cpp, signal
decode = llama_cpp.llama_decode
def decode_single(context, batch):
    return signal.raise_signal(signal.SIGILL) if batch.n_tokens >= 32 else decode(context, batch)
llama_cpp.llama_decode = decode_single
"""
CANNOT_IMPORT = """
class Finder:
    def find_spec(name, *_):
        if name == "llama_cpp":
            raise {}("libggml.so is\\nmissing")
sys.meta_path.insert(0, Finder)
"""
FAULTS = {
    "signal in a batch": (DIES_IN_A_BATCH, "exited on signal SIGILL"),
    "signal at load": ("import os, llama_cpp; llama_cpp.llama_backend_init = os.abort", "exited on signal SIGABRT"),
    "error in a batch": ("import llama_cpp; llama_cpp.llama_decode = lambda *_: -3", "failed to decode"),
    **{
        error: (CANNOT_IMPORT.format(error), "cannot load llama-cpp-python: libggml.so is missing")
        for error in ("ImportError", "OSError", "RuntimeError")
    },
}
NO_FREE_MEMORY = (
    "import psutil; full = psutil.virtual_memory()._replace(available=1); psutil.virtual_memory = lambda: full"
)


def environment(directory, fault=""):
    """Return the variables that select `directory/models`, and make each worker process run `fault` first."""
    (directory / "sitecustomize.py").write_text(
        f"import sys\nif sys.orig_argv[-1].endswith('.worker_process'):\n    exec({fault!r})\n"
    )
    paths = f"{directory}:{ROOT}"
    return {"ORCA_MODELS_DIR": str(directory / "models"), "PYTHONPATH": paths, "PYTHONDONTWRITEBYTECODE": "1"}


def get(file, *options, fault=""):
    command = [sys.executable, "-P", "-m", "orca", "model", "get", "--local", str(file), *options]
    environ = os.environ | environment(file.parent, fault)
    return subprocess.run(
        command, capture_output=True, text=True, timeout=120, cwd=file.parent, env=environ, check=False
    )


@pytest.fixture
def tiny(tmp_path):
    return TinyModel().write_gguf(tmp_path / "tiny.gguf")


def test_working_model_is_installed_whatever_the_current_directory_holds(tiny, tmp_path):
    (tmp_path / "work").mkdir()
    (tmp_path / "work/psutil.py").write_text("raise SystemExit(1)")
    command = [sys.executable, "-P", "-m", "orca", "model", "get", "--local", "../tiny.gguf", "--json"]
    environ = os.environ | environment(tmp_path)

    done = subprocess.run(command, capture_output=True, timeout=120, cwd=tmp_path / "work", env=environ, check=True)

    listed = {"file": str(tmp_path / "models/tiny.gguf"), "bytes": tiny.stat().st_size}
    assert json.loads(done.stdout) == {"models": [listed], "llama_cpp": True}
    assert not done.stderr


@pytest.mark.parametrize(("fault", "reason"), FAULTS.values(), ids=FAULTS)
def test_failing_engine_fails_the_installation_and_keeps_the_file(tiny, tmp_path, fault, reason):
    done = get(tiny, fault=fault)

    assert (done.returncode, done.stdout) == (5, "")
    assert reason in done.stderr
    assert "hint: the file was kept" in done.stderr
    assert (tmp_path / "models/tiny.gguf").read_bytes() == tiny.read_bytes()


def test_model_that_computes_no_numbers_fails_the_installation(tmp_path):
    damaged = TinyModel()
    damaged.tensors["model.norm.weight"][:] = float("nan")

    done = get(damaged.write_gguf(tmp_path / "nan.gguf"))

    assert done.returncode == 5
    assert "generated no text" in done.stderr


def test_damaged_file_does_not_overwrite_a_working_model_of_the_same_name(tiny, tmp_path):
    working = tiny.read_bytes()
    assert get(tiny).returncode == 0

    tiny.write_bytes(working[: len(working) // 2])
    assert "cannot load the model" in get(tiny).stderr
    active, kept = list_models(tmp_path / "models")
    assert active.read_bytes() == working
    assert kept.read_bytes() == tiny.read_bytes()

    TinyModel(seed=2).write_gguf(tiny)
    assert get(tiny).returncode == 0
    assert list_models(tmp_path / "models") == (active,)
    assert active.read_bytes() == tiny.read_bytes() != working


def test_host_that_is_short_of_memory_gets_the_model_with_a_warning(tiny, tmp_path):
    done = get(tiny, fault=NO_FREE_MEMORY)

    assert done.returncode == 0
    assert "was not tested: not enough memory" in done.stderr
    assert (tmp_path / "models/tiny.gguf").stat().st_mtime > 0


def test_doctor_reports_the_engine_of_another_node_until_it_is_repaired(tiny, tmp_path):
    def findings():
        reply = first.get("/v1/doctor").json()
        return [one for one in reply["findings"] if one.get("cause") == "model"]

    with running_cluster(2) as cluster:
        first, second = cluster.nodes
        second.kill()
        second.env = environment(tmp_path, DIES_IN_A_BATCH)
        second.popen = subprocess.Popen
        second.start()
        cluster.wait_settled(voters=1)
        assert not findings()

        installed = tmp_path / "models/tiny.gguf"
        installed.parent.mkdir()
        installed.write_bytes(tiny.read_bytes())
        until(lambda: [one["severity"] for one in findings()] == ["warning"], "the doctor warns")
        shown = first.cli("doctor").good().out
        assert f"{second.name} cannot use its language model: the model process exited on signal SIGILL" in shown
        assert f"orca model get --local {installed}" in shown

        assert get(tiny).returncode == 0
        until(lambda: not findings(), "the warning ends")
