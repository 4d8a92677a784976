"""The unit that `orca system install --print` produces, and the errors that need no running systemd."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from orca.cli.arguments.node_options import NODE_OPTIONS, node_arguments, parse_node_arguments
from orca.cli.main import run
from orca.cli.systemd.unit_file import parse_unit

ODD = 'a b %h %% $HOME ${HOME} "it\'s" \\n ; # é'


@pytest.fixture
def orca(capsys, monkeypatch, tmp_path):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("ORCA_DATA_DIR", raising=False)

    def call(*arguments):
        code = run(arguments)
        return code, *capsys.readouterr()

    return call


def printed(orca, *options):
    code, out, err = orca("system", "install", "--print", "--json", *options)
    assert code == 0, err
    return json.loads(out)


@pytest.mark.parametrize("scope", [(), ("--user",)])
def test_systemd_accepts_the_unit_without_a_warning(orca, tmp_path, scope):
    if not shutil.which("systemd-analyze") and os.environ.get("CI") != "true":
        pytest.skip("needs systemd-analyze")
    Path("orca.service").write_text(printed(orca, *scope, "--data-dir", f"../{ODD}", "--label", f"a={ODD}")["text"])
    environ = {**os.environ, "XDG_RUNTIME_DIR": str(tmp_path)}
    command = ["systemd-analyze", *scope, "verify", "orca.service"]
    done = subprocess.run(command, capture_output=True, text=True, env=environ, check=False)
    assert (done.returncode, "orca.service" in done.stderr) == (0, False), done.stderr


def test_every_node_option_reaches_the_unit():
    values = {
        one.name: True
        if one.is_flag
        else ("a", "b")
        if one.multiple
        else "/file"
        if one.metavar in {"FILE", "DIR"}
        else 0
        for one in NODE_OPTIONS
    } | {"log_format": "json"}
    parsed = parse_node_arguments(node_arguments(values))
    assert {name: str(value) for name, value in parsed.items()} == {name: str(value) for name, value in values.items()}


def test_unit_names_secrets_files_and_copies_only_the_nodes_settings(orca, monkeypatch, tmp_path):
    Path("key").write_text("hunter2")
    for name in ("ORCA_JOIN_TOKEN", "ORCA_TOKEN", "ORCA_RECOVERY_KEY", "HTTPS_PROXY"):
        monkeypatch.setenv(name, "hunter2")
    monkeypatch.setenv("DOCKER_HOST", f"unix:///{ODD}")
    text = printed(orca, "--data-dir", ODD, "--rpc", "7373", "--rpc-key-file", "key")["text"]
    assert "hunter2" not in text
    for variant in (text, text.replace("\n", " \r\n"), text.replace(" --rpc ", " \\\n  --rpc ")):
        settings = parse_unit(variant)
        assert settings.arguments == (
            "--data-dir",
            f"{tmp_path}/{ODD}",
            "--rpc",
            "7373",
            "--rpc-key-file",
            f"{tmp_path}/key",
        )
        assert settings.environment["DOCKER_HOST"] == f"unix:///{ODD}"


def test_installing_again_keeps_the_options_unless_new_ones_are_given(orca):
    first = printed(orca, "--user", "--unit", "n2", "--data-dir", "n2", "--port-offset", "10")
    Path(first["path"]).parent.mkdir(parents=True)
    Path(first["path"]).write_text(first["text"])
    for selection in ((), ("--unit", "n2.service"), ("--data-dir", "n2")):
        assert printed(orca, "--user", *selection) == first
    changed = printed(orca, "--user", "--data-dir", "n2", "--no-docker")
    assert (changed["unit"], "--port-offset" in changed["text"]) == ("n2.service", False)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (("system", "install", "--print", "--unit", "../x"), "invalid --unit '../x'"),
        (("system", "install", "--print", "--data-dir", "a\nb"), "unprintable character"),
        (("system", "install", "--print", "--api", "nowhere"), "invalid --api"),
        (("system", "install", "--print", "--config", "relative.toml"), "proxy.not_found_page has the relative path"),
        (("system", "install", "--print", "--config", "/dev/stdin"), "--config /dev/stdin: must be a regular file"),
        (("system", "uninstall", "--name", "n1"), "--name applies only to `orca system install`"),
        (("up", "--unit", "n1"), "--unit requires --install"),
        (("join", "n1", "--install", "--join-only"), "mutually exclusive"),
    ],
)
def test_invalid_input_is_explained(orca, arguments, message):
    Path("relative.toml").write_text('[proxy]\nnot_found_page = "404.html"\n')
    code, out, err = orca(*arguments)
    assert (code, out) == (2, "")
    assert message in err
