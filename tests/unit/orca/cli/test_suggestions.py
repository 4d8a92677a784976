"""Suggestions for unknown commands."""

import pytest

from orca.cli.main import run


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        *(("apply", "deploy"), ("get", "ls"), ("describe", "status"), ("delete", "rm"), ("destroy", "down")),
        *(("stauts", "status"), ("depoly", "deploy"), ("sp", "ps"), ("aply", "deploy"), ("LOGS", "logs")),
    ],
)
def test_intended_command_is_suggested_first_but_not_run(word, meant, capsys):
    assert run([word, "web"]) == 2
    assert f"Did you mean `orca {meant}" in capsys.readouterr().err


def test_nothing_is_suggested_for_an_unrelated_word(capsys):
    assert run(["xylophone"]) == 2
    assert "Did you mean" not in capsys.readouterr().err
