"""The manual builds with MkDocs in strict mode, and the site needs no internet."""

import json
import re
import subprocess
import sys

import pytest

from tests.unit.docs.pages import DOCS, ROOT


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """Strict mode fails on a page that is missing from the navigation, and on a broken link or anchor."""
    folder = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", "mkdocs", "build", "--strict", "-f", ROOT / ".mkdocs/mkdocs.yml", "-d", folder]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return folder


def test_every_page_can_be_searched(site):
    entries = json.loads((site / "search/search_index.json").read_text())["docs"]
    assert {one["location"].partition("#")[0] for one in entries} == {f"{one.stem}.html" for one in DOCS.glob("*.md")}


def test_site_loads_nothing_from_the_internet(site):
    remote = re.compile(r"""(?:\bsrc=|<link[^>]*href=|url\(|@import )["']?(?:https?:)?//""")
    files = [*site.rglob("*.html"), *site.rglob("*.css")]
    assert [file.name for file in files if remote.search(file.read_text())] == []


def test_markdown_is_not_shown_as_text(site):
    """Python-Markdown needs a blank line before a list or table, and knows fewer escapes than GitHub."""
    leftover = re.compile(r"^(?:\| |- |\d+\. |```).*|\\[|$].*", re.MULTILINE)
    texts = {file.name: re.sub(r"(?s)<pre>.*?</pre>", "", file.read_text()) for file in site.glob("*.html")}
    assert {name: found for name, text in texts.items() if (found := leftover.findall(text))} == {}
