"""`orca alerts rules`: manage custom alert rules."""

from typing import TYPE_CHECKING, Final

from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.alerts.custom_rules import OwnRule, OwnRulesReply

FILE_BYTES_MAX: Final = 2**18

rules_command = CommandGroup("alerts rules", more="Manage custom alert rules.", default="ls")


@rules_command.subcommand("ls", examples=["orca alerts rules ls"])
async def _ls(session: Session) -> None:
    """List the custom rules."""
    async with session.client() as client:
        _show(await client.own_rules(), session.console)


@rules_command.subcommand("set", argument("file"), examples=["orca alerts rules set alerts.toml"])
async def _set(session: Session, file: str) -> None:
    """Replace all custom rules with the [[alert]] tables of a file.

    FILE may be - for standard input.
    """
    rules = _read(file)
    async with session.client() as client:
        _show(await client.about_alerts.put_own_rules(rules), session.console)


@rules_command.subcommand("rm", argument("name"), confirm="Remove rule {name}?", examples=["orca alerts rules rm slow"])
async def _rm(session: Session, name: str) -> None:
    """Remove a custom rule."""
    async with session.client() as client:
        session.console.result(await client.about_alerts.remove_own_rule(name), f"removed rule {name}")


def _read(path: str) -> tuple[OwnRule, ...]:
    """Load rules from a file, or from stdin for `-`."""
    import sys
    from pathlib import Path

    from orca.errors import InvalidRequestError
    from orca.specs.alert_file import load_alert_rules
    from orca.specs.local_files import read_bounded
    from orca.text import decode_text

    try:
        if path == "-":
            content = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)
            if len(content) > FILE_BYTES_MAX:
                raise InvalidRequestError(
                    f"the input is too large: the limit for alert rules is {FILE_BYTES_MAX} bytes"
                )
        else:
            content = read_bounded(Path(path), FILE_BYTES_MAX, "an alert rules file")
    except OSError as error:
        raise InvalidRequestError(f"cannot read {path}: {error.strerror or error}") from error
    name = "standard input" if path == "-" else path
    return load_alert_rules(decode_text(content, name), name)


def _show(reply: OwnRulesReply, console: Console) -> None:
    """Print the rule table."""
    from orca.cli.output.text_layout import Column, clean
    from orca.model.alerts.custom_rules import format_metric
    from orca.model.ids import display_name
    from orca.model.units import format_duration

    if console.as_json:
        console.data(reply)
        return
    if not reply.rules:
        console.line("no custom rules; load some with `orca alerts rules set FILE`", "dim")
        return
    columns = (
        Column("RULE", shrinks_to=8),
        Column("CONDITION"),
        Column("FOR", is_number=True),
        Column("SCOPE", shrinks_to=8),
        Column("SEVERITY"),
        Column("MESSAGE", shrinks_to=12),
    )
    rows = [
        [
            one.name,
            f"{one.metric} {'≤' if one.is_low else '≥'} {format_metric(one.metric, one.limit)}",
            format_duration(one.hold_s),
            clean(one.node or one.project or ("all" if one.service is None else display_name(one.service))),
            one.severity.value,
            clean(one.message),
        ]
        for one in reply.rules
    ]
    console.table(columns, rows)
