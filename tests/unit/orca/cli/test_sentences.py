"""The shell tells sentences from commands."""

import re

import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from msgspec.structs import replace

from orca.cli.sentences import is_sentence
from orca.errors import InvalidRequestError
from orca.repl.cluster_cache import ClusterCache
from orca.repl.pipeline import Pipeline, as_question, parse

KNOWN = ClusterCache(node="n1", nodes=("n1",), services=("web", "shop/api", "shop/db"))


def question_of(line, known=KNOWN):
    return as_question(line, lambda words: is_sentence(words, known))


@pytest.mark.parametrize(
    "line",
    [
        "is everything ok",
        "what's wrong",
        "why is it down",
        'why does web say "no such file"',
        "can I lose a node",
        "and api",
        "db down",
        "web is down",
        "is latency > 1s",
        "restart didn't help, what now",
        "upgrade didn't work",
        "stop web from crashing please",
        "rm everything that is broken",
        "rollback the last deploy",
        "down for everyone",
        "leave web alone",
        "kill the db now",
        "nodes are down",
        "alerts are so noisy",
        "exit code 137 on web",
        "help me fix web",
        "watch out for web",
    ],
)
def test_sentence_is_asked_whole(line):
    assert parse(question_of(line)) == (Pipeline(("ask", "--", line)),)


@pytest.mark.parametrize(
    "line",
    [
        "stauts",
        "stauts # what is up",
        "deplyo web",
        "restrat web api",
        "get pods",
        "stop wbe",
        "stop web api db shop",
        "service stop web api",
        "service ls",
        "rollback web 3",
        "why web",
        "alerts web",
        "secrets set key too many words",
        "secerts set key value",
        "secrets st key value",
        "scale web=3 api=2",
        "label n1 note='a big old disk'",
        "deploy 'my big old|file.toml'",
        "export web > web.toml",
        "exec web echo hello there",
        "init alpha beta gamma",
        "logs web --sinse an hour",
        "stop web && strat the rest",
        "watch status web",
        "help backup now",
        "ask what's up",
        "# only a comment",
        "what's wrong?",
    ],
)
def test_command_or_mistyped_command_is_left_as_it_is(line):
    assert question_of(line) is None


def test_sentence_may_have_filters():
    assert parse(question_of("what's wrong | head 1")) == (Pipeline(("ask", "--", "what's wrong"), (("head", "1"),)),)


def test_names_of_files_are_not_prose(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert question_of("deploy blog wiki")
    (tmp_path / "blog").mkdir()
    (tmp_path / "wiki").mkdir()
    assert question_of("deploy blog wiki") is None


def test_words_may_be_names_until_a_node_has_responded():
    assert question_of("stop blog wiki", ClusterCache()) is None


@given(st.text("ab '\">?-&\\\n\0", max_size=20), st.sampled_from(["stop ", "is ", "alerts ", "watch ", "service ", ""]))
@example("a 'b > \"a", "is ")
def test_line_that_is_taken_for_a_sentence_parses_and_runs_only_ask(text, start):
    line = start + text
    question = question_of(line)
    if question is not None:
        whole = line.strip().replace("\\\n", " ")
        assert parse(question) == (Pipeline(("ask", "--", whole)),)


@given(
    st.sampled_from(["what's wrong", "is latency > 1s", 'why does web say "a | b # c"']),
    # No apostrophes: inside a word they open a quote in a command, but not in a question.
    st.text('ab "|>#-&\\\n\0', max_size=20),
)
@example("what's wrong", "a 'b")
@example("what's wrong", "a > b && a")
def test_filters_of_a_sentence_are_parsed_or_rejected_like_those_of_a_command(sentence, filters):
    question = question_of(f"{sentence} | {filters}")
    try:
        first, *others = parse(f"status | {filters}")
    except InvalidRequestError as error:
        with pytest.raises(InvalidRequestError, match=re.escape(error.message)):
            parse(question)
    else:
        assert parse(question) == (replace(first, command=("ask", "--", sentence)), *others)
