"""Relative links resolve, and the manual's index leads to every page."""

import re

import pytest

from tests.unit.docs.pages import DOCS, PAGES, ROOT, anchors, code_spans, page_id, prose


def links(page):
    """Yield `(file, anchor)` for each relative link."""
    for target in re.findall(r"\]\(([^)\s]+)\)", re.sub(r"`[^`]*`", "", prose(page.read_text()))):
        if "://" not in target:
            path, _, anchor = target.partition("#")
            yield (page.parent / path).resolve() if path else page, anchor


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_links_resolve(page):
    broken = [
        f"{file}#{anchor}"
        for file, anchor in links(page)
        if not file.exists() or (anchor and anchor not in anchors(file.read_text()))
    ]
    assert broken == []


def test_readme_leads_to_every_page_through_the_index():
    index = DOCS / "index.md"
    assert index in {file for file, _ in links(ROOT / "README.md")}
    assert set(DOCS.glob("*.md")) - {index} <= {file for file, _ in links(index)}


@pytest.mark.parametrize(
    "link",
    [
        "cluster-network.md#requirements",
        "failover.md",
        "git.md#deploy-from-a-git-host",
        "restore.md",
        "sso.md",
        "storage.md#existing-docker-volumes",
    ],
)
def test_link_that_the_product_prints_resolves(link):
    """Released programs go on printing these, so their sections cannot move. The alerts' links have their own test."""
    name, _, anchor = link.partition("#")
    text = (DOCS / name).read_text()
    assert not anchor or anchor in anchors(text)


@pytest.mark.parametrize("page", PAGES, ids=page_id)
def test_named_source_files_exist(page):
    spans = code_spans(prose(page.read_text()))
    paths = [
        span for span in spans if re.fullmatch(r"(orca|node|consensus|gossip|simulations|tests)/[a-z0-9_/.]*", span)
    ]
    assert [path for path in paths if not (ROOT / path).exists()] == []
