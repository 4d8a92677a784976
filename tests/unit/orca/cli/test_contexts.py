"""Saved contexts, and which node and token a command ends up with."""

import json
import stat

import pytest

from orca.cli.parser_and_dispatch import make_group
from orca.errors import ConflictError, InvalidRequestError, NotFoundError
from tests.support.orca.cli.in_process import invoke


@pytest.fixture(autouse=True)
def environment(tmp_path, monkeypatch):
    for name in ("ORCA_NODE", "ORCA_CONTEXT", "ORCA_DATA_DIR"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.setenv("ORCA_TOKEN", "from-environment")


@pytest.fixture
async def saved(tmp_path):
    await invoke("context", "add", "prod", "https://prod.example", "--token", "prod-token")
    await invoke("context", "add", "test", "--node", "test.example:1")
    await invoke("context", "use", "prod")
    return tmp_path / "orca" / "contexts.json"


async def target(*flags):
    session = (await make_group().main([*flags, "ls"], standalone_mode=False)).session.in_context()
    return session.node, session.credentials().token


async def test_token_goes_only_to_the_node_it_was_given_for(saved, monkeypatch):
    assert await target() == ("https://prod.example:6880", "prod-token")
    assert await target("--token", "flag") == ("https://prod.example:6880", "flag")
    assert await target("--node", "other") == ("other", "from-environment")
    assert await target("--context", "default") == (None, "from-environment")
    monkeypatch.setenv("ORCA_CONTEXT", "test")
    assert await target() == ("http://test.example:1", "")
    monkeypatch.setenv("ORCA_NODE", "other")
    assert await target() == (None, "from-environment")
    assert await target("--context", "prod") == ("https://prod.example:6880", "prod-token")


async def test_tokens_are_stored_privately_and_never_shown(saved, capsys):
    assert stat.S_IMODE(saved.stat().st_mode) == 0o600
    await invoke("context", "ls", "--json")
    listed = json.loads(capsys.readouterr().out)["contexts"]
    assert [(one["name"], one["is_current"], one["has_token"]) for one in listed] == [
        ("default", False, False),
        ("prod", True, True),
        ("test", False, False),
    ]
    for words in (["ls"], ["show"], ["show", "prod", "--json"]):
        await invoke("context", *words)
        shown = capsys.readouterr().out
        assert "prod.example" in shown
        assert "prod-token" not in shown


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("context add prod other", ConflictError),
        ("context add default other", InvalidRequestError),
        ("context add new ftp://other", InvalidRequestError),
        ("context add new other --ca missing.pem", InvalidRequestError),
        ("context use nope", NotFoundError),
        ("context rm test prod", ConflictError),
        ("context rm test nope", NotFoundError),
        ("ls --context nope", NotFoundError),
        ("ls --context prod --node other", InvalidRequestError),
    ],
)
async def test_bad_input_changes_nothing(saved, line, error):
    before = saved.read_bytes()
    with pytest.raises(error):
        await invoke(*line.split())
    assert saved.read_bytes() == before


async def test_removing_the_current_context_selects_the_local_node(saved):
    await invoke("context", "rm", "prod", "--force")
    assert await target() == (None, "from-environment")


async def test_corrupt_file_is_named_and_kept(saved):
    saved.write_text("{")
    with pytest.raises(InvalidRequestError, match=str(saved)):
        await invoke("context", "add", "new", "other")
    assert saved.read_text() == "{"
    assert await target("--node", "other") == ("other", "from-environment")
