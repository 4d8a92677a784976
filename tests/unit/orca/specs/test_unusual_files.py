"""Tabs, carriage returns and named pipes."""

import os
import threading

import pytest

from orca.cli.services.secret_import import read_secrets
from orca.errors import InvalidRequestError, InvalidSpecError
from orca.specs import named_pipe
from orca.specs.compose_options import ComposeOptions
from orca.specs.file_loader import load_path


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
    assert read_secrets(str(file)) == ({"ONE": b"1", "TWO": b"2", "THREE": b"3"}, [])


def environment_of(directory, env_file, content):
    """Load a service that gets A and B from a file, which is either `.env` or its `env_file`."""
    setting = f"env_file: [{env_file}]" if env_file else "environment: {A: $A, B: $B}"
    (directory / "compose.yaml").write_text(f"services: {{a: {{image: x, {setting}}}}}")
    (directory / ("a.env" if env_file else ".env")).write_bytes(content)
    return load_path(directory, environment={}).specs[0].env


@pytest.mark.parametrize("env_file", ["", "a.env", "{path: a.env, format: raw}"])
@pytest.mark.parametrize("content", ["# note\rA=é\rB=2\r", "\ufeffA=é\r\nB=2\r\n", "A=é\rB=2\n", "# note\rA=é\n\rB=2"])
def test_env_file_has_the_same_variables_with_any_line_ends(tmp_path, env_file, content):
    assert environment_of(tmp_path, env_file, content.encode()) == {"A": "é", "B": "2"}


@pytest.mark.parametrize("env_file", ["", "a.env"])
@pytest.mark.parametrize(
    ("content", "value"),
    [(b'A="x\r\ny"\r\nB=2\r\n', "x\r\ny"), (b"A='x\ry'\nB=2\n", "x\ry"), (b'A="x\ry"\rB=2\r', "x\ny")],
)
def test_quoted_value_keeps_its_carriage_returns_unless_the_file_has_no_other_line_end(
    tmp_path, env_file, content, value
):
    assert environment_of(tmp_path, env_file, content) == {"A": value, "B": "2"}


@pytest.mark.parametrize("env_file", ["", "a.env"])
@pytest.mark.parametrize("content", [b"A=1\rB=caf\xe9\r", b"A=1\rB='open\n"])
def test_error_in_an_env_file_names_the_file_and_the_line(tmp_path, env_file, content):
    with pytest.raises(InvalidSpecError, match=r"\.env:2|line 2 of .a\.env"):
        environment_of(tmp_path, env_file, content)


@pytest.mark.parametrize("line_end", ["\r\n", "\r"])
@pytest.mark.parametrize(
    ("name", "text"),
    [
        (
            "compose.yaml",
            "# note\nservices:\n  a:\n    image: x\n    environment:\n      A: |-\n        é\n        b\n",
        ),
        ("service.toml", '# note\n[[service]]\nname = "a"\nimage = "x"\nenv.A = """é\nb"""\n'),
    ],
)
def test_service_file_is_the_same_with_a_byte_order_mark_and_any_line_ends(tmp_path, name, text, line_end):
    (tmp_path / name).write_text(text, "utf-8-sig", newline=line_end)
    assert load_path(tmp_path).specs[0].env == {"A": "é\nb"}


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
