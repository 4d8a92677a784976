"""Filter expressions behave like Go's `regexp`. The process tests run the same cases on Serf."""

import re
import subprocess
import sys

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from gossip.serf.filter_regex import EXPRESSION_LENGTH_MAX, PatternError, compile_pattern
from tests.support.example_counts import examples

MATCHES = [
    ("", "anything", True),
    ("web", "my-web-1", True),
    ("^web", "my-web", False),
    ("^web-[0-9]+$", "web-12", True),
    ("^web-[0-9]+$", "web-x", False),
    ("^(eu|us)-.*", "us-west", True),
    ("^(?:eu|us)-.*", "ap-west", False),
    ("a{2,3}$", "baaa", True),
    ("^a{2,3}$", "aaaa", False),
    ("^a{2}$", "aa", True),
    ("^a{2,}$", "aaaaa", True),
    ("a{x", "a{x", True),
    ("^[^a-c]$", "d", True),
    ("^[^a-c]$", "b", False),
    ("^[]a]$", "]", True),
    (r"^\d+\.\d+$", "1.25", True),
    (r"^[\w.-]+$", "a_b-c.d", True),
    (r"^\S+$", "a b", False),
    (r"\Aa\z", "a", True),
    ("^a*?$", "aaa", True),
    ("(a*)*$", "aaab", True),
    ("(|a)+", "", True),
    (".", "\n", False),
    ("é", "café", True),
    ("^.$", "é", True),
    ("a$", "a\n", False),
    ("(?i)^WEB$", "web", True),
    ("(?i)É", "é", True),
    ("(?i:W)EB", "web", False),
    ("(?s)a.b", "a\nb", True),
    ("(?m)^b$", "a\nb", True),
    (r"\bweb\b", "my-web-1", True),
    (r"\bweb\b", "webs", False),
    (r"^\pL+$", "café", True),
    (r"^\w+$", "café", False),
    (r"\x41[[:alpha:]](?P<n>c)", "Abc", True),
    (r"\Q.\C\E", r".\C", True),
    (r"\\C", r"\C", True),
    ("a{300}", "a", False),
    # Invalid UTF-8, as the codec decodes it: each byte is one U+FFFD.
    ("^a.b$", "a\udcffb", True),
    ("^\ufffd{2}$", "\udce2\udc82", True),
    ("^.$", "\udce2\udc82", False),
    (r"\xff", "\udcff", False),
]
INVALID = [r"(a)\1", "(?=a)", "(?z)a", "[b-a]", "(", ")", "[a", r"\C", r"\Z", "a**", "a{1001}", "a{3,2}", "\udcff"]


@pytest.mark.parametrize(("expression", "text", "is_match"), MATCHES, ids=ascii)
def test_regex_matches_like_go(expression: str, text: str, is_match: bool) -> None:
    assert compile_pattern(expression)(text) is is_match


@pytest.mark.parametrize("expression", [*INVALID, "\\", "*a", "\ud800"], ids=ascii)
def test_invalid_expressions_are_rejected_without_logging(expression, capfd) -> None:
    with pytest.raises(PatternError):
        compile_pattern(expression)
    assert capfd.readouterr() == ("", "")


def test_oversized_expressions_are_rejected_without_logging(capfd) -> None:
    assert compile_pattern("a" * EXPRESSION_LENGTH_MAX)("a" * EXPRESSION_LENGTH_MAX)
    with pytest.raises(PatternError, match=str(EXPRESSION_LENGTH_MAX)):
        compile_pattern("a" * (EXPRESSION_LENGTH_MAX + 1))
    with pytest.raises(PatternError, match="too large"):
        compile_pattern(r"\pL{100}")  # fits RE2's default budget, but not ours
    with pytest.raises(PatternError):
        compile_pattern("((a{200}){200}){200}")
    assert capfd.readouterr() == ("", "")


def test_pathological_expressions_get_the_right_result(capfd) -> None:
    assert not compile_pattern("(a*)*b")("a" * 512)
    assert compile_pattern("(a?){500}a{500}b")("a" * 500 + "b")
    assert capfd.readouterr() == ("", "")


def test_any_surrogate_in_the_text_is_a_replacement_character() -> None:
    assert compile_pattern("^\ufffd$")("\ud800")


def test_re2_is_loaded_on_first_use_and_retains_nothing() -> None:
    script = """
import sys, gossip.driver, gossip.rpc.server.driver, gossip.serf.filter_regex
assert "re2" not in sys.modules
gossip.serf.filter_regex.compile_pattern("a")
assert sys.modules["re2"]._Regexp._make.cache_info().currsize == 0
"""
    subprocess.run([sys.executable, "-c", script], check=True)


plain = st.sampled_from(["a", "b", "-", r"\d", "[ab]", "[^a]", ".", "1", "^", "$"])
expressions = st.recursive(
    plain,
    lambda inner: st.one_of(
        st.lists(inner, min_size=1, max_size=3).map("".join),
        st.tuples(inner, inner).map(lambda pair: f"(?:{pair[0]}|{pair[1]})"),
        st.tuples(inner, st.sampled_from(["*", "+", "?", "{0,2}", "{2}", "*?"])).map(
            lambda pair: f"(?:{pair[0]}){pair[1]}"
        ),
    ),
    max_leaves=6,
)


@settings(max_examples=examples(400), deadline=None)
@given(expressions, st.text(alphabet="ab-1\n", max_size=8))
def test_regex_agrees_with_re_on_the_common_subset(expression: str, text: str) -> None:
    """But for `$` before a last newline, which only Python lets match."""
    expected = re.search(expression.replace("$", r"\Z"), text) is not None
    assert compile_pattern(expression)(text) is expected


@settings(max_examples=examples(300), deadline=None)
@given(st.text(max_size=60), st.text(max_size=40))
def test_any_text_is_compiled_or_rejected(expression: str, text: str) -> None:
    try:
        pattern = compile_pattern(expression)
    except PatternError:
        return
    assert pattern(text) in {True, False}
