"""A secret is redacted however a program has escaped it."""

import html
import json
import random
import re
from urllib.parse import quote, quote_plus

import pytest

from node.core.secrets.credential_masking import MASK, KnownValues
from node.core.secrets.redaction import REDACTED, without_secrets

WRITERS = {
    "plain": str,
    "Python's JSON": lambda text: json.dumps(text)[1:-1],
    "JavaScript's JSON": lambda text: json.dumps(text, ensure_ascii=False)[1:-1],
    "PHP's JSON": lambda text: json.dumps(text)[1:-1].replace("/", "\\/"),
    "Go's JSON": lambda text: json.dumps(text)[1:-1].replace("&", "\\u0026").replace("<", "\\u003c"),
    "a path": quote,
    "a query": quote_plus,
    "lower-case hex": lambda text: re.sub("%..", lambda found: found[0].lower(), quote(text, safe="")),
    "HTML": html.escape,
    "Python's bytes": lambda text: repr(text.encode())[2:-1],
    "JSON in JSON": lambda text: json.dumps(json.dumps(text)[1:-1])[1:-1],
    "a URL in a URL": lambda text: quote(quote(text)),
}


@pytest.mark.parametrize("writer", WRITERS)
def test_secret_with_any_punctuation_is_redacted(writer):
    rng = random.Random(1)
    for _ in range(200):
        middle = "".join(rng.choices("gh\"'/+&=<#:@!é€😀", k=6))
        secret = f"made{middle}XYZQ1"
        line = f"started with {WRITERS[writer](secret)} at 100%"
        assert without_secrets(line, [secret]) == f"started with {REDACTED} at 100%"
        assert KnownValues(more=[secret]).mask_text(line) == f"started with {MASK} at 100%"


@pytest.mark.parametrize("writer", WRITERS)
@pytest.mark.parametrize("secret", ['made%41"XYZQ1', "made\\n/XYZQ1", "made&amp;/XYZQ1"])
def test_secret_that_looks_escaped_itself_is_redacted(writer, secret):
    assert without_secrets(f"({WRITERS[writer](secret)})", [secret]) == f"({REDACTED})"


def test_escaped_secret_that_is_cut_off_is_redacted():
    assert without_secrets('key made\\"up…', ['made"up-and-more']) == f"key {REDACTED}…"


def test_other_escapes_stay_as_they_are():
    line = 'GET /a%20b?q=%ff \\"x\\" &amp; \\ud800 &#99999999;'
    assert without_secrets(line, ["made-up"]) == line
