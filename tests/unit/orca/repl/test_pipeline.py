"""How a line of the shell is read, and what stands behind a `|`."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from orca.errors import InvalidRequestError
from orca.repl.filters import make_filter
from orca.repl.pipeline import Pipeline, Redirect, is_incomplete, last_stage, parse

STATUS = """{"services": [{"name": "web", "ready": 2}, {"name": "db", "ready": 1}], "leader": null}"""


@pytest.mark.parametrize(
    ("text", "command", "filters"),
    [
        ("status", ("status",), ()),
        ("  logs web -n 5 ", ("logs", "web", "-n", "5"), ()),
        ("logs web|grep 'a b'|tail 2", ("logs", "web"), (("grep", "a b"), ("tail", "2"))),
        ('exec web.1 -- sh -c "echo a|cat"', ("exec", "web.1", "--", "sh", "-c", "echo a|cat"), ()),
        ("deploy \\\n service.toml", ("deploy", "service.toml"), ()),
        ("status # how is it", ("status",), ()),
        ("ask why isn't web's node up?", ("ask", "why", "isn't", "web's", "node", "up?"), ()),
        ("ask 'why is web slow?'", ("ask", "why is web slow?"), ()),
        ("exec web.1 -- echo größe", ("exec", "web.1", "--", "echo", "größe"), ()),
    ],
)
def test_line_is_read_as_a_shell_reads_it(text: str, command: tuple[str, ...], filters: object) -> None:
    assert parse(text) == (Pipeline(command, filters),)  # type: ignore[arg-type] # as given above


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("what's wrong with web?", Pipeline(("ask", "what's wrong with web?"))),
        (' why is "web" slow? ', Pipeline(("ask", 'why is "web" slow?'))),
        ("is latency > 1s?", Pipeline(("ask", "is latency > 1s?"))),
        ("ask is latency > 1s?", Pipeline(("ask", "is", "latency", ">", "1s?"))),
        ("what's up? | head 1 > out", Pipeline(("ask", "what's up?"), (("head", "1"),), Redirect("out"))),
        ("exec web -- ls /tmp/?", Pipeline(("exec", "web", "--", "ls", "/tmp/?"))),
        ("logs web | grep colou?", Pipeline(("logs", "web"), (("grep", "colou?"),))),
        ("status # is it up?", Pipeline(("status",))),
        ("?", Pipeline(("?",))),
        ("export web > 'my file'", Pipeline(("export", "web"), (), Redirect("my file"))),
        ("ps >>log", Pipeline(("ps",), (), Redirect("log", appends=True))),
        ("exec web -- echo '>' \"a > b\" c>=1", Pipeline(("exec", "web", "--", "echo", ">", "a > b", "c>=1"))),
    ],
)
def test_help_requests_and_redirections_are_distinguished_from_arguments(text, expected):
    assert not is_incomplete(text)
    assert parse(text) == (expected,)


@pytest.mark.parametrize("text", ["ps >", "> out", "ps > a > b", "ps > a | head", "ps > a b"])
def test_misplaced_redirection_is_rejected(text):
    with pytest.raises(InvalidRequestError):
        parse(text)


def test_line_may_be_copied_from_another_shell() -> None:
    assert parse("orca stop web && orca start web | head 1") == (
        Pipeline(("stop", "web")),
        Pipeline(("start", "web"), (("head", "1"),)),
    )


@pytest.mark.parametrize("text", ["", "   ", "# nothing"])
def test_empty_lines_and_comments_do_nothing(text: str) -> None:
    assert parse(text) == ()


@pytest.mark.parametrize("text", ["| head", "ps |", "ps | | head", "ps || head", "logs 'web", "ps &&", "&& ps", "orca"])
def test_unparsable_line_is_rejected(text: str) -> None:
    with pytest.raises(InvalidRequestError):
        parse(text)


@pytest.mark.parametrize(
    ("text", "more"), [("ps", False), ("ps |", True), ("ps &&", True), ("a 'b", True), ("a \\", True), ("", False)]
)
def test_line_continues_while_a_construct_is_open(text: str, more: bool) -> None:
    assert is_incomplete(text) is more


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("", ([], "", False)),
        ("sta", ([], "sta", False)),
        ("logs ", (["logs"], "", False)),
        ("logs we", (["logs"], "we", False)),
        ("logs web | gr", ([], "gr", True)),
        ("exec web.1 -- 'a", (["exec", "web.1", "--"], "'a", False)),
        ("ps | head && orca logs we", (["logs"], "we", False)),
        ("orca", ([], "orca", False)),
    ],
)
def test_word_being_typed_is_identified(text: str, expected: tuple[list[str], str, bool]) -> None:
    assert last_stage(text) == expected


@given(st.text(max_size=60))
def test_any_text_is_read_or_rejected(text: str) -> None:
    is_incomplete(text)
    last_stage(text)
    with suppress(InvalidRequestError):
        parse(text)


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        (("grep", "a"), ["a1", "ba"]),
        (("grep", "-v", "a"), ["C", "d"]),
        (("grep", "-i", "c"), ["C"]),
        (("head", "2"), ["a1", "ba"]),
        (("head", "-n", "1"), ["a1"]),
        (("tail", "1"), ["d"]),
        (("count",), ["4"]),
        (("sort", "-r"), ["d", "ba", "a1", "C"]),
    ],
)
def test_filters_keep_the_matching_lines(words: tuple[str, ...], expected: list[str]) -> None:
    assert list(make_filter(words)(["a1", "ba", "C", "d"])) == expected


@pytest.mark.parametrize(
    ("path", "expected"),
    [
        ("services[].name", ["web", "db"]),
        (".services[1].ready", ["1"]),
        ("leader", ["null"]),
        ("nothing.here", []),
        ("leader[]", []),
        ("services[7]", []),
    ],
)
def test_part_of_a_document_is_found_by_its_path(path: str, expected: list[str]) -> None:
    assert list(make_filter(("json", path))(STATUS.splitlines())) == expected


@pytest.mark.parametrize("words", [("sed", "s/a/b/"), ("grep",), ("grep", "("), ("head", "x"), ("count", "1")])
def test_invalid_filter_is_rejected(words: tuple[str, ...]) -> None:
    with pytest.raises(InvalidRequestError):
        make_filter(words)


def test_non_json_input_is_rejected_with_a_hint() -> None:
    with pytest.raises(InvalidRequestError, match="not a JSON") as refused:
        list(make_filter(("json", "a"))(["NAME  READY"]))
    assert "--json" in refused.value.hint
