"""Adapt pages that are written for a repository browser to MkDocs."""

import re


def on_page_markdown(markdown: str, **_: object) -> str:
    """Replace each link to a file outside the manual with its path, because the site does not contain that file."""
    return re.sub(r"\[([^]]+)\]\(\.\./([^)]+)\)", r"\1 (`orca/\2`)", markdown)


def on_page_content(html: str, **_: object) -> str:
    """Remove the escapes of GitHub's Markdown that Python-Markdown leaves in the text, except in code blocks."""
    return re.sub(r"(?s)(<pre>.*?</pre>)|\\(\||\$|&lt;)", lambda match: match[1] or match[2], html)
