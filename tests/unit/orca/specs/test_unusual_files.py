"""Tabs, carriage returns and named pipes."""

import os
import threading

import pytest

from orca.cli.services.secret_import import read_secrets
from orca.errors import InvalidRequestError, InvalidSpecError
from orca.specs import named_pipe
from orca.specs.file_loader import ComposeOptions, load_path


@pytest.mark.parametrize("body", ["\ta:\n\t\timage: x", "  a:\n  \timage: x", "  a:\n    image: x\n\tuser: y"])
def test_tab_indentation_is_named(tmp_path, body):
    (tmp_path / "compose.yaml").write_text(f"services:\n{body}\n")
    with pytest.raises(InvalidSpecError, match="indented with a tab"):
        load_path(tmp_path)


def test_carriage_returns_never_merge_secrets(tmp_path):
    file = tmp_path / "secrets.env"
    file.write_bytes(b"# old Mac\rONE=1\rTWO=2\r")
    assert read_secrets(str(file)) == ({"ONE": b"1", "TWO": b"2"}, [])
    file.write_bytes(b"ONE=1\rTWO=2\rTHREE=3\n")
    with pytest.raises(InvalidRequestError, match="carriage return"):
        read_secrets(str(file))


@pytest.fixture
def piped(tmp_path):
    (tmp_path / "compose.yaml").write_text('services: {a: {image: "app:${TAG:-1}"}}')
    os.mkfifo(tmp_path / ".env")
    return tmp_path


def test_env_pipe_is_read_once_per_command(piped):
    threading.Thread(target=(piped / ".env").write_text, args=("TAG=2\n",), daemon=True).start()
    options = ComposeOptions()
    assert [load_path(piped, compose=options).specs[0].source.image for _ in range(2)] == ["app:2"] * 2


@pytest.mark.parametrize(("is_foreign", "reason"), [(True, "not a regular file"), (False, "nothing was written")])
def test_env_pipe_without_a_writer_fails_the_load(piped, monkeypatch, is_foreign, reason):
    monkeypatch.setattr(named_pipe, "SILENCE_S", 0.01)
    with pytest.raises(InvalidRequestError, match=reason):
        load_path(piped, is_foreign=is_foreign)
