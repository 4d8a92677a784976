"""`orca alerts rules`: manage custom alert rules."""

from typing import TYPE_CHECKING, Final

from orca.cli.parser_and_dispatch import Session

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orca.cli.console import Console
    from orca.model.custom_alert_rule import OwnRule

FILE_BYTES_MAX: Final = 2**18
_USAGE: Final = "orca alerts rules [ls] | set FILE | rm NAME"


async def manage_custom_rules(session: Session, words: "Sequence[str]") -> None:
    """List the rules, replace them all from a file, or remove one."""
    from orca.errors import InvalidRequestError

    action, *names = words or ("ls",)
    if action not in {"ls", "set", "rm"} or len(names) != (action != "ls"):
        raise InvalidRequestError(f"invalid arguments; usage: {_USAGE}")
    rules = _read(names[0]) if action == "set" else ()
    async with session.client() as client:
        if action == "set":
            reply = await client.about_alerts.put_own_rules(rules)
        elif action == "rm":
            reply = await client.about_alerts.remove_own_rule(names[0])
        else:
            reply = await client.own_rules()
    console = session.console
    if console.as_json:
        console.data(reply)
    elif action == "rm":
        console.line(f"removed rule {names[0]}", "green")
    else:
        _show(reply.rules, console)


def _read(path: str) -> "tuple[OwnRule, ...]":
    """Load rules from a file, or from stdin for `-`."""
    import sys
    from pathlib import Path

    from orca.errors import InvalidRequestError
    from orca.specs.alert_file import load_alert_rules
    from orca.specs.file_loader import read_bounded

    try:
        if path == "-":
            content = sys.stdin.buffer.read(FILE_BYTES_MAX + 1)[:FILE_BYTES_MAX]
        else:
            content = read_bounded(Path(path), FILE_BYTES_MAX, "an alert rules file")
        return load_alert_rules(content.decode("utf-8-sig"), "standard input" if path == "-" else path)
    except OSError as error:
        raise InvalidRequestError(f"cannot read {path}: {error.strerror or error}") from error
    except UnicodeDecodeError as error:
        raise InvalidRequestError(f"{path} is not valid UTF-8") from error


def _show(rules: "Sequence[OwnRule]", console: "Console") -> None:
    """Print the rule table."""
    from orca.cli.text_layout import Column, clean
    from orca.model.custom_alert_rule import format_metric
    from orca.model.ids import display_name
    from orca.model.units import format_duration

    if not rules:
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
        for one in rules
    ]
    console.table(columns, rows)
