"""Logging of errors and tracebacks."""

import json
from pathlib import Path

import pytest
import structlog

from node.core.monitoring.logging import configure_logging
from orca.config import LogFormat

SECRET = "hunter2-in-a-local-variable"


def fail() -> None:
    secret = SECRET
    raise RuntimeError(f"{len(secret)} is no length")


def logged_failure(how: LogFormat, capsys: pytest.CaptureFixture[str]) -> str:
    before = structlog.get_config()
    configure_logging(how)
    try:
        fail()
    except RuntimeError:
        structlog.get_logger("test").exception("it broke")
    finally:
        structlog.configure(**before)
    return capsys.readouterr().err


@pytest.mark.parametrize("how", list(LogFormat))
def test_traceback_shows_location_and_cause_but_no_local_variables(
    how: LogFormat, capsys: pytest.CaptureFixture[str]
) -> None:
    text = logged_failure(how, capsys)
    assert "it broke" in text
    assert "RuntimeError" in text
    assert "27 is no length" in text
    assert "fail" in text, "the function"
    assert SECRET not in text


def test_traceback_in_json_is_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    (line,) = logged_failure(LogFormat.JSON, capsys).splitlines()
    assert json.loads(line)["exception"][0]["exc_value"] == "27 is no length"


@pytest.mark.parametrize("how", list(LogFormat))
def test_log_on_a_full_disk_drops_lines_without_crashing(how: LogFormat, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first thing that a node with a full disk does is to say so."""
    before = structlog.get_config()
    full = Path("/dev/full").open("w")  # noqa: SIM115 - closing it fails, too
    monkeypatch.setattr("sys.stderr", full)
    try:
        configure_logging(how)
        for _ in range(3):
            structlog.get_logger("test").error("the store took no write", reason="x" * 10_000)
    finally:
        structlog.configure(**before)
        with pytest.raises(OSError, match="No space"):
            full.close()
