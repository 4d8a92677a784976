"""A browser that does not start must not end `orca login` or `orca web`."""

import webbrowser
from types import SimpleNamespace

from orca.cli.browser import open_in_browser


async def test_launcher_that_breaks_its_pipe_is_ignored(monkeypatch):
    tried = []

    def fail(url):
        tried.append(url)
        raise BrokenPipeError

    monkeypatch.setattr(webbrowser, "open", fail)

    await open_in_browser(SimpleNamespace(environ={"DISPLAY": ":0"}, as_json=False), "https://id.example.com")

    assert tried == ["https://id.example.com"]
