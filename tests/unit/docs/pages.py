"""Read the manual's Markdown: pages, code blocks, tables and anchors."""

import re

from tests.support.paths import ROOT

DOCS = ROOT / "orca" / "docs"
PAGES = [ROOT / "README.md", *sorted(DOCS.glob("*.md")), *sorted((ROOT / "orca" / "examples").rglob("*.md"))]
_BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.DOTALL | re.MULTILINE)


def page_id(page):
    return page.relative_to(ROOT).as_posix()


def blocks(text, language):
    return [body for name, body in _BLOCK.findall(text) if name == language]


def prose(text):
    return _BLOCK.sub("", text)


def section(text, heading):
    """Return the text from the level-2 `heading` to the next one."""
    return text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]


def code_spans(text):
    return re.findall(r"`([^`]+)`", text)


def cells(line):
    return [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]


def anchors(text):
    """Return the anchors that GitHub derives from the headings."""
    headings = re.findall(r"^#+ (.*)", prose(text), re.MULTILINE)
    return {re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings}


def key_rows(name, *, with_types=False):
    """Return `{dotted key: (default, meaning)}` from the key tables of a reference page.

    A table that follows a line such as "Keys of `a` and `b`:" describes the keys inside each of those tables.
    """
    rows, parents, in_table = {}, [], False
    for line in (DOCS / name).read_text().splitlines():
        if line.startswith("Keys of "):
            parents = code_spans(line)
        elif line == "| Key | Type | Default | Meaning |":
            in_table = True
        elif in_table and line.startswith("| `"):
            key, kind, default, meaning = cells(line)
            for path in [f"{parent}.{key.strip('`')}" for parent in parents] or [key.strip("`")]:
                assert path not in rows, f"{name} lists {path} twice"
                rows[path] = (kind, default, meaning) if with_types else (default, meaning)
        elif in_table and not line:
            parents, in_table = [], False
    return rows
