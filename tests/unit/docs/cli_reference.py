"""Generate orca/docs/cli.md from the command tree: `python -m tests.unit.docs.cli_reference`."""

import inspect
import re

import asyncclick as click

from orca.cli.parser_and_dispatch import make_group
from orca.cli.subcommands import full_help_text
from tests.unit.docs.pages import DOCS

PAGE = DOCS / "cli.md"
REGENERATE = "python -m tests.unit.docs.cli_reference"
HEADER = f"""\
# CLI reference

<!-- Generated from the help text by `{REGENERATE}`. Do not edit. -->

`orca COMMAND --help` prints the same information. Commands connect to `--node`, else `$ORCA_NODE`, else a
[saved context](contexts.md), else the socket in the default data directory (`$ORCA_DATA_DIR`), else
`127.0.0.1:6880`.

- **Names.** A command that is a noun works in the singular and the plural. `list` stands for `ls`, and `remove` for
  `rm`; a subcommand also accepts `delete`, `add` for `create`, and `show` for `inspect`.
- **Options** may stand before or after a subcommand.
- **Times.** Every option that takes a time accepts a duration: `500ms`, `30s`, `5m`, `1h30m` or `7d`.
- **Confirmation.** A command that lists `--yes` asks first in a terminal. With `--json` or without a terminal it goes
  ahead, except that `rm`, `down`, `alerts fix`, `quorum recover` and the commands that change servers over SSH need
  `--yes`. All other commands accept `--yes` and ignore it."""


def commands():
    group = make_group()
    context = click.Context(group, info_name="orca")
    return {name: group.get_command(context, name) for name in group.list_commands(context)}


def walk(command, context):
    """Yield the command and all commands below it, each with its context."""
    yield command, context
    for name, child in getattr(command, "commands", {}).items():
        yield from walk(child, click.Context(child, info_name=name, parent=context))


def render():
    group = make_group()
    root = click.Context(group, info_name="orca")
    parts = [HEADER, _fenced(full_help_text().rstrip())]
    for name, command in sorted(commands().items()):
        for entry in walk(command, click.Context(command, info_name=name, parent=root)):
            parts += _section(*entry)
    return "\n\n".join(parts) + "\n"


def _section(command, context):
    path = context.command_path
    yield f"{'##' if path.count(' ') == 1 else '###'} {path}"
    if not isinstance(command, click.Group):
        yield _fenced(" ".join([path, *command.collect_usage_pieces(context)]))
    yield from (_paragraph(text) for text in inspect.cleandoc(command.help).split("\n\n"))
    if default := getattr(command, "default", ""):
        yield f"The default command is `{default}`."
    if rows := [_row(option, context) for option in command.params if option.get_help_record(context)]:
        yield "\n".join(["| Option | Description |", "|---|---|", *rows])
    if examples := getattr(command, "examples", ()):
        yield "\n".join(["```sh", *examples, "```"])


def _fenced(text):
    return f"```text\n{text}\n```"


def _paragraph(text):
    """Keep the layout of paragraphs that click marks with a backspace character."""
    return _fenced(text.removeprefix("\b\n")) if text.startswith("\b") else _escaped(text)


def _escaped(text):
    """Escape what Markdown would read as a tag, emphasis or formula outside code spans."""
    return re.sub(r"`[^`]*`|([<*$])", lambda match: f"\\{match[1]}" if match[1] else match[0], " ".join(text.split()))


def _row(option, context):
    flags, description = option.get_help_record(context)
    if alias := getattr(option, "alias", ""):
        description += f" Alias: `{alias}`."
    return "| " + " | ".join(cell.replace("|", "\\|") for cell in (f"`{flags}`", _escaped(description))) + " |"


if __name__ == "__main__":
    PAGE.write_text(render())
