"""The CLI reference is current, and every command line in the manual parses."""

import re
import shlex

import asyncclick as click
import pytest

from orca.cli.parser_and_dispatch import make_group
from orca.errors import InvalidRequestError
from tests.unit.docs import cli_reference
from tests.unit.docs.pages import PAGES, blocks, code_spans, page_id, prose

WRITTEN = [page for page in PAGES if page != cli_reference.PAGE]


def command_lines(script):
    """Yield the arguments of each `orca` command in shell text, including pipelines and substitutions."""
    script = script.replace('--at "$before"', "--at 1800000000")  # the tutorial keeps a Unix time in this variable
    script = script.replace("\\\n", " ")
    script = re.sub(r"\$\w+|\d?>>?&?\s?[\w/.~-]+|<\s?[\w/.]+", "", script)
    for line in [*script.splitlines(), *re.findall(r'"\$\((orca [^)]*)\)"', script)]:
        lexer = shlex.shlex(line, posix=True, punctuation_chars=True)
        lexer.whitespace_split = True
        words = []
        for token in [*lexer, ";"]:
            if token.strip("();&|"):
                if words or not (token == "until" or re.match(r"\w+=", token)):
                    words.append(token)
                continue
            if words[:1] == ["orca"]:
                yield words[1:]
            words = []


async def problem(arguments, *, is_fragment=False):
    """Return why the parser rejects `arguments`, or None. A fragment may omit required arguments."""
    try:
        # Parsing returns the command to run without running it.
        await make_group().main(arguments, prog_name="orca", standalone_mode=False)
    except (click.UsageError, InvalidRequestError) as error:
        is_incomplete = isinstance(error.__cause__ or error, click.MissingParameter | click.BadOptionUsage)
        is_incomplete |= "needs a command" in error.message
        return None if is_fragment and is_incomplete else str(error)
    return None


def test_cli_reference_is_current():
    is_current = cli_reference.PAGE.read_text() == cli_reference.render()
    assert is_current, f"orca/docs/cli.md is stale; regenerate it with: {cli_reference.REGENERATE}"


@pytest.mark.parametrize("page", WRITTEN, ids=page_id)
async def test_command_lines_parse(page):
    text = page.read_text()
    scripts = [(block, False) for block in blocks(text, "sh")]
    spans = code_spans(prose(text)) + [span for block in blocks(text, "sh") for span in code_spans(block)]
    fragments = [re.sub(r" \[[^]]*\]", "", " ".join(span.split())) for span in spans]  # without optional parts
    scripts += [(fragment, True) for fragment in fragments if re.match(r"orca [a-z-]", fragment)]
    found = [
        f"orca {shlex.join(arguments)}: {message}"
        for script, is_fragment in scripts
        for arguments in command_lines(script)
        if (message := await problem(arguments, is_fragment=is_fragment))
    ]
    assert found == []


@pytest.mark.parametrize("line", ["orca deplyo x", "orca ps --evrything", "orca alerts shwo web", "orca logs"])
async def test_wrong_command_line_is_detected(line):
    (arguments,) = command_lines(f"true && X=$({line} | cat)  # comment")
    assert await problem(arguments)
