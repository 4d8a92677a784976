"""Tell a sentence in the shell, such as "stop web from crashing", from a command or a mistyped one.

A line that could be either stays a command. That is safe, because a command resolves all of its names before it changes
anything, and so fails on a word of prose.
"""

import difflib
import os
import re
from collections.abc import Sequence
from typing import Final

import asyncclick as click

from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import make_group
from orca.cli.subcommands import find_subcommand, standard_form
from orca.cli.suggestions import similar_commands
from orca.repl.cluster_cache import ClusterCache
from orca.repl.filters import HELP as FILTERS
from orca.repl.line_execution import BUILT_IN

_WORD: Final = re.compile(r"[^\W\d_]+(?:['’][^\W\d_]+)?[,.!?]*")
_CONTRACTION: Final = re.compile(r"\w+['’]\w+\W*")
_TYPO_SIMILARITY: Final = 0.7
_ANY_NUMBER: Final = -1
"""The `nargs` of an argument that takes a list."""
_TAKE_ANY_WORDS: Final = frozenset({"exec", "run", "init", "join", "upgrade"})
"""Their arguments are programs or hosts, which the shell cannot tell from prose."""


def is_sentence(words: Sequence[str], known: ClusterCache) -> bool:
    """Return whether a line without flags is a question, rather than a command that is right or mistyped."""
    if len(words) < 2 or words[0] in {"ask", "generate", "?"}:
        return False

    first, *rest = words
    if _CONTRACTION.fullmatch(first) or _CONTRACTION.fullmatch(rest[0]):
        return True
    if first == "watch":
        return is_sentence(rest, known)
    if first == "help":
        is_topic = rest[0] in {*BUILT_IN, *FILTERS} or find_subcommand(rest[0]) is not None
        return len(rest) > 2 or (len(rest) == 2 and not is_topic)
    if first in {*BUILT_IN, "quit"}:
        return len(rest) > 1
    if find_subcommand(first) is not None:
        return not _fits(words, known)

    # A mistyped command gets its suggestion if the rest of the line fits that.
    meant = [command.split()[0] for command in similar_commands(first)]
    return not any(_fits([command, *rest], known) for command in meant)


def _fits(words: Sequence[str], known: ClusterCache) -> bool:
    """Return whether `words` are meant as the command that they begin with, even if it will report a mistake."""
    name, *arguments = standard_form(words)
    if name in _TAKE_ANY_WORDS or not arguments:
        return True

    root = make_group()
    context = click.Context(root)
    command = root.get_command(context, name)
    assert command is not None, f"{name} is a known command"

    if isinstance(command, CommandGroup):
        # With a subcommand, the line is never sent as a question: it may hold the value of a secret.
        similar = difflib.get_close_matches(arguments[0], command.commands, cutoff=_TYPO_SIMILARITY)
        if similar or command.get_command(context, arguments[0]):
            return True
        counts = [1] if command.fallback else []
    else:
        counts = [param.nargs for param in command.params if isinstance(param, click.Argument)]

    prose = [word for word in arguments if _is_prose(word, known)]
    if _ANY_NUMBER in counts:
        # A single word is more likely a mistyped name. Until a node has responded, any word may be a name.
        return len(prose) < 2 or not known.node
    return len(arguments) <= sum(counts) or not prose


def _is_prose(word: str, known: ClusterCache) -> bool:
    """Return whether `word` has the form of an ordinary word, and names nothing in the cluster or on this host."""
    names = {*known.nodes, *(part for service in known.services for part in service.split("/"))}
    return bool(_WORD.fullmatch(word)) and word not in names and not os.path.lexists(word)
