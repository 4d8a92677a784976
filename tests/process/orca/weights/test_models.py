"""Model download and conversion. Converted models match their reference output."""

import hashlib
import json
import os
import queue
import random
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio

from node.alerts.local_model.driver import LocalModel
from node.alerts.local_model.grammar import one_of
from node.alerts.local_model.messages import Completion
from node.core.clock.real_clock import SystemClock
from orca.config import AiSection
from orca.errors import InvalidRequestError, NotFoundError
from orca.weights.download import DEFAULT, LARGE, SMALL, Source, choose_files, default_source, get_model, named_source
from orca.weights.download_progress import reporting_progress
from orca.weights.gguf_conversion import convert
from orca.weights.model_paths import find_model, list_models
from tests.process.orca.weights.hub import COMMIT, running_hub
from tests.support.llama_model import TinyModel, some_text
from tests.support.paths import ROOT
from tests.support.waiting import until

pytestmark = pytest.mark.long
PATIENCE_S = 240.0
URL_TEMPLATE = "/{repo_id}/resolve/{revision}/{filename}"
LETTERS = "cdefghijklmnopqrstuvwxyz"


@pytest.mark.model
@pytest.mark.parametrize("architecture", ["Llama", "SmolLM3"])
async def test_converted_model_matches_the_reference_formulas(tmp_path, monkeypatch, architecture):
    rng, tiny = random.Random(1), TinyModel()
    config = tiny.write(tmp_path / "published") / "config.json"
    config.write_text(config.read_text().replace("Llama", architecture))
    convert(config.parent, tmp_path / "tiny.gguf", "tiny")
    monkeypatch.setenv("ORCA_MODELS_DIR", str(tmp_path))
    llama = LocalModel(AiSection(), SystemClock(), random.Random(1))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(llama.run)
        for context in (some_text(rng, 40) for _ in range(20)):
            request = Completion(prefix="", prompt=context, grammar=f"root ::= {one_of(LETTERS)}", tokens_max=2)
            chosen = (await llama.complete(request, PATIENCE_S)).text
            best = max(tiny.score(context, one) for one in LETTERS)
            assert tiny.score(context, chosen) == pytest.approx(best, abs=0.3)
        nursery.cancel_scope.cancel()


@pytest.mark.model
@pytest.mark.parametrize(
    ("file", "old", "new", "reason"),
    [
        ("config.json", '"LlamaForCausalLM"', '"GPT2LMHeadModel"', "describes a GPT2LMHeadModel"),
        ("config.json", '"rope_scaling": null', '"rope_scaling": {"factor": 8}', "RoPE scaling"),
        ("config.json", '"num_hidden_layers": 2', '"num_hidden_layers": 3', "only 20 of the model's tensors"),
        ("config.json", '"rope_scaling": null', '"no_rope_layers": [1, 0]', "every fourth layer"),
        ("tokenizer.json", '"Digits"', '"Punctuation"', "unsupported pre-tokenizer"),
        ("tokenizer.json", '"BPE"', '"Unigram"', "only byte-pair encoding"),
        ("tokenizer.json", "{", "", "invalid tokenizer"),
    ],
)
def test_unsupported_conversion_is_rejected(tmp_path: Path, file: str, old: str, new: str, reason: str) -> None:
    place = TinyModel().write(tmp_path) / file
    assert old in place.read_text()
    place.write_text(place.read_text().replace(old, new, 1))
    with pytest.raises(InvalidRequestError, match=reason):
        convert(tmp_path, tmp_path / "tiny.gguf", "tiny")


def test_of_several_files_the_one_with_4_bits_is_taken_or_the_one_that_was_named() -> None:
    source = Source(repository="a/b")
    names = ["README.md", "b-q4_0.gguf", "b-Q8_0.gguf", "b-q8_0-00001-of-00002.gguf"]
    assert choose_files(source, names) == ["b-q4_0.gguf"]
    assert choose_files(source, [*names, "b-Q4_K_M.gguf"]) == ["b-Q4_K_M.gguf"]
    assert choose_files(source, ["b-f16.gguf", *names[2:]]) == ["b-Q8_0.gguf"]
    assert choose_files(Source(repository="a/b", file="b-q4_0.gguf"), names) == ["b-q4_0.gguf"]
    with pytest.raises(NotFoundError, match=r"no file x\.gguf; available: b-q4_0\.gguf, b-Q8_0\.gguf"):
        choose_files(Source(repository="a/b", file="x.gguf"), names)
    with pytest.raises(InvalidRequestError, match=r"choose one of: b-q2_k\.gguf, b-q5_0\.gguf"):
        choose_files(source, ["b-q2_k.gguf", "b-q5_0.gguf"])
    with pytest.raises(InvalidRequestError, match="neither"):
        choose_files(source, ["README.md", "config.json"])


def test_nodes_use_the_most_recently_fetched_model(tmp_path: Path) -> None:
    assert list_models(tmp_path / "none") == ()
    for number, name in enumerate(("b.gguf", "a.gguf", "c.part")):
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (number, number))
    assert [one.name for one in list_models(tmp_path)] == ["a.gguf", "b.gguf"]
    os.utime(tmp_path / "b.gguf", (9, 9))
    assert find_model({"ORCA_MODELS_DIR": str(tmp_path)}) == tmp_path / "b.gguf"


@pytest.fixture(scope="module")
def ready_file(tmp_path_factory: pytest.TempPathFactory) -> bytes:
    return TinyModel().write_gguf(tmp_path_factory.mktemp("ready") / "ready.gguf").read_bytes()


@pytest.fixture(scope="module")
def hub(tmp_path_factory: pytest.TempPathFactory, ready_file: bytes) -> Iterator[str]:
    folder = TinyModel().write(tmp_path_factory.mktemp("published"))
    published = {file.name: file.read_bytes() for file in folder.iterdir()}
    repositories = {
        "makers/tiny": published,
        "makers/ready": {"ready-q8_0.gguf": ready_file},
        "makers/damaged": {"ready-q8_0.gguf": b"GGUF and so on"},
    }
    with running_hub(repositories) as address:
        yield address


def model(folder: Path, hub: str, *words: str) -> subprocess.CompletedProcess[str]:
    """`orca model WORDS`."""
    environ = {"ORCA_MODELS_DIR": str(folder / "models"), "HF_HOME": str(folder / "home"), "HF_ENDPOINT": hub}
    command = [sys.executable, "-m", "orca", "model", *words]
    return subprocess.run(
        command, capture_output=True, text=True, timeout=120, cwd=ROOT, env={**os.environ, **environ}, check=False
    )


@pytest.mark.model
def test_models_are_fetched_from_the_hub_and_work_offline(tmp_path: Path, hub: str, ready_file: bytes) -> None:
    for name in ("ready", "tiny"):
        done = model(tmp_path, hub, "get", f"makers/{name}", "--json")
        assert done.returncode == 0, done.stderr
    files = [Path(one["file"]) for one in json.loads(done.stdout)["models"]]
    assert [one.name for one in files] == ["tiny-c0ffee00.gguf", "ready-q8_0-c0ffee00.gguf"]
    assert files[1].read_bytes() == ready_file
    assert sorted(tmp_path.glob("models/*")) == sorted(files), "nothing else is left there"
    nowhere = "http://127.0.0.1:1"
    assert model(tmp_path, nowhere, "get", f"makers/tiny@{COMMIT}").returncode == 0
    assert str(files[0]) in model(tmp_path, nowhere).stdout


@pytest.mark.model
@pytest.mark.parametrize(
    ("repository", "content", "name", "reason"),
    [
        ("makers/damaged", b"GGUF and so on", "ready-q8_0", ""),
        ("makers/ready", b"another file", "tiny", "checksum mismatch"),
        ("makers/none", b"", "tiny", "no public repository makers/none"),
    ],
)
def test_ready_file_is_preferred_and_the_weights_are_converted_without_it(
    tmp_path, monkeypatch, hub, repository, content, name, reason
):
    monkeypatch.setattr("huggingface_hub.constants.ENDPOINT", hub)
    monkeypatch.setattr("huggingface_hub.constants.HUGGINGFACE_CO_URL_TEMPLATE", hub + URL_TEMPLATE)
    file = "ready-q8_0.gguf"
    ready = Source(repository=repository, file=file, digests={file: hashlib.sha256(content).hexdigest()})
    source, reasons = Source(repository="makers/tiny", ready=ready), []
    fetched = get_model(source, tmp_path / "models", reasons.append)
    assert fetched.name == f"{name}-c0ffee00.gguf"
    assert list((tmp_path / "models").iterdir()) == [fetched]
    assert [reason in one for one in reasons if "instead" in one] == [True] * bool(reason)
    monkeypatch.delattr("huggingface_hub.HfApi.model_info")
    assert get_model(source, tmp_path / "models", reasons.append) == fetched


@pytest.mark.model
def test_download_that_was_killed_continues_where_it_stopped(tmp_path):
    content = b"GGUF" + os.urandom(24 * 2**20)
    starts = []

    def stall_the_first(start, rest):
        starts.append(start)
        return rest[: 15 * 2**20] if len(starts) == 1 else rest

    script = "import pathlib, sys; from orca.weights.download import *; "
    script += "get_model(Source(repository='makers/big'), pathlib.Path(sys.argv[1]), print)"
    command = [sys.executable, "-c", script, str(tmp_path)]
    with running_hub({"makers/big": {"big.gguf": content}}, stall_the_first) as hub:
        environ = {**os.environ, "HF_ENDPOINT": hub}
        with subprocess.Popen(command, env=environ, cwd=ROOT) as first:
            until(lambda: any(file.stat().st_size for file in tmp_path.glob(".big-*/*")), "a part has arrived")
            first.kill()
        second = subprocess.run(command, env=environ, cwd=ROOT, capture_output=True, text=True, check=True)

    (model_file,) = tmp_path.glob("*.gguf")
    assert model_file.read_bytes() == content
    assert starts[1] > 0
    assert re.search(r"resuming at [\d.]+ [KM]iB of 24 MiB", second.stdout)


def test_progress_counts_the_bytes_that_have_arrived(tmp_path):
    lines = queue.Queue()
    (tmp_path / "arrived").write_bytes(bytes(2 * 2**20))

    with reporting_progress([tmp_path / "part"], 8 * 2**20, lines.put, interval_s=0.01):
        (tmp_path / "arrived").rename(tmp_path / "part")
        first_growth = next(line for line in iter(lines.get, None) if " 0 B" not in line)

    assert first_growth == "downloaded 2.0 MiB of 8.0 MiB"


@pytest.mark.model
def test_download_that_cannot_be_loaded_is_kept_but_does_not_become_active(tmp_path, hub):
    assert model(tmp_path, hub, "get", "makers/tiny").returncode == 0
    done = model(tmp_path, hub, "get", "makers/damaged")
    assert (done.returncode, done.stdout) == (5, "")
    assert [one.name for one in list_models(tmp_path / "models")] == ["tiny-c0ffee00.gguf", "ready-q8_0-c0ffee00.gguf"]


def test_rejected_model_of_a_user_does_not_hide_that_of_root(tmp_path, monkeypatch):
    own, roots = tmp_path / ".cache/orca/models/own.gguf", tmp_path / "roots.gguf"
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    monkeypatch.setattr("orca.weights.model_paths._SYSTEM_DIR", tmp_path)
    own.parent.mkdir(parents=True)
    own.touch()
    os.utime(own, (0, 0))
    assert find_model({"HOME": str(tmp_path)}) == own

    roots.touch()
    assert find_model({"HOME": str(tmp_path)}) == roots


@pytest.mark.model
def test_failed_model_download_is_reported_in_one_line(tmp_path: Path, hub: str) -> None:
    for words, code, reason in (
        (("makers/none",), 3, "no public repository makers/none"),
        (("makers/tiny@old",), 3, "no public repository makers/tiny at old"),
        (("makers/ready", "x.gguf"), 3, "makers/ready has no file x.gguf"),
        (("a b",), 2, "invalid repository 'a b'"),
        ((f"{tmp_path}",), 3, "config.json is missing"),
    ):
        done = model(tmp_path, hub, "get", *words)
        assert done.returncode == code, done.stderr
        assert reason in done.stderr
        assert "Traceback" not in done.stderr
    done = model(tmp_path, "http://127.0.0.1:1", "get")
    assert done.returncode == 5, done.stderr
    assert "cannot download HuggingFaceTB/SmolLM" in done.stderr
    assert "no model installed" in model(tmp_path, hub).stdout


def test_built_in_model_is_verified_when_it_is_requested_by_name():
    assert named_source(DEFAULT.repository) == DEFAULT
    assert named_source(f"{DEFAULT.repository}@main") == Source(repository=DEFAULT.repository)


def test_default_model_is_the_best_that_fits():
    assert [default_source(one << 20) for one in (4096, 2048, 1024)] == [LARGE, DEFAULT, SMALL]
    with pytest.raises(InvalidRequestError, match=r"360M-Instruct needs 904.* allows its model 512 MiB"):
        default_source(512 << 20)


@pytest.mark.model
def test_model_that_the_node_would_reject_does_not_become_active(tmp_path, hub):
    assert model(tmp_path, hub, "get", "makers/ready").returncode == 0
    (tmp_path / "cluster.toml").write_text("[ai]\nmemory_bytes_max = 536880000\n")
    done = model(tmp_path, hub, "get", "makers/tiny", "--config", str(tmp_path / "cluster.toml"))
    assert done.returncode == 2
    assert "tiny-c0ffee00 needs 512" in done.stderr
    assert find_model({"ORCA_MODELS_DIR": str(tmp_path / "models")}).name == "ready-q8_0-c0ffee00.gguf"
