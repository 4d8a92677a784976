"""`orca secrets`: manage secrets. Values are read from a file, pipe or prompt and are never printed."""

import sys
from typing import TYPE_CHECKING, Final

from orca.cli.name_completion import complete_secret
from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.ids import SecretId
    from orca.model.secret_view import SecretsChangeReply, SecretsReply

_ACTIONS: Final = ("ls", "set NAME", "import FILE", "rm NAME...", "rotate")


@subcommand(
    "secrets",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]", shell_complete=complete_secret),
    option("--project", metavar="NAME", help="Project for unqualified names (default: default)."),
    option("--cluster", "for_cluster", is_flag=True, help="Use cluster-wide secrets, available to every project."),
    option("--file", "file", metavar="FILE", help="set: read the value from this file, unmodified."),
    more=(
        "NAME is a name or PROJECT/NAME. `set` reads the value from --file, standard input or a hidden prompt; one "
        "trailing newline is removed, except with --file. `import` reads a .env file, and warns about every value "
        "that it does not store as written. `rotate` re-encrypts all secrets "
        "with a new key, without changing values or restarting replicas.\n\nUse a secret as "
        '"${secrets.NAME}" in env, or mount it with files."/run/secrets/x" = { secret = "NAME" }. Changing a secret '
        "replaces the replicas that use it."
    ),
)
async def secrets_command(
    session: Session, words: tuple[str, ...], project: str | None, for_cluster: bool, file: str | None
) -> int:
    """Dispatch an `orca secrets` subcommand."""
    import trio

    from orca.errors import InvalidRequestError

    if for_cluster and project is not None:
        raise InvalidRequestError("--project and --cluster are mutually exclusive")
    console = session.console
    async with session.client() as client:
        match words or ("ls",):
            case ("ls",):
                from orca.model.ids import ProjectName

                reply = await client.secrets(None if project is None else ProjectName(project))
                _show_list(reply, console, only_cluster=for_cluster)
            case ("set", name):
                value = await trio.to_thread.run_sync(_value, name, file)
                _show_change(await client.set_secrets({_id(name, project, for_cluster): value}), console)
            case ("import", path):
                from orca.cli.secret_import import read_secrets

                found, warnings = await trio.to_thread.run_sync(read_secrets, path)
                for warning in warnings:
                    console.problem(f"warning: {warning}", "yellow")
                values = {_id(name, project, for_cluster): value for name, value in found.items()}
                _show_change(await client.set_secrets(values), console)
            case ("rm", *names) if names:
                for name in names:
                    _show_change(await client.remove_secret(_id(name, project, for_cluster)), console, "removed")
            case ("rotate",):
                reply_key = await client.rotate_data_key()
                if console.as_json:
                    console.data(reply_key)
                else:
                    console.line(f"re-encrypted {reply_key.secrets} secrets with data key {reply_key.version}", "green")
            case _:
                raise InvalidRequestError(
                    f"invalid arguments {' '.join(words)!r} for orca secrets; expected one of: {', '.join(_ACTIONS)}"
                )
    return 0


def _id(name: str, project: str | None, for_cluster: bool) -> "SecretId":
    """Resolve `name` to a secret ID. Raises InvalidRequestError if it conflicts with the options."""
    from orca.errors import InvalidRequestError
    from orca.model.ids import DEFAULT_PROJECT, ProjectName, SecretId
    from orca.model.secrets import secret_id

    if "/" in name:
        if for_cluster or (project is not None and not name.startswith(f"{project}/")):
            raise InvalidRequestError(f"{name} already includes a project; omit --project and --cluster")
        return SecretId(name)
    return secret_id(None if for_cluster else ProjectName(project or DEFAULT_PROJECT), name)


def _value(name: str, path: str | None) -> bytes:
    """Read the value of `name`. Blocks."""
    from getpass import getpass
    from pathlib import Path

    from orca.errors import InvalidRequestError
    from orca.model.secrets import SECRET_BYTES_MAX

    if path is not None:
        try:
            return Path(path).read_bytes()
        except OSError as error:
            raise InvalidRequestError(f"cannot read {path}: {error.strerror or error}") from error
    if sys.stdin.isatty():
        value = getpass(f"Value for {name} (hidden): ").encode()
    else:
        value = sys.stdin.buffer.read(SECRET_BYTES_MAX + 2)
        value = value.removesuffix(b"\n").removesuffix(b"\r")
    if not value:
        raise InvalidRequestError("the value is empty", hint="to store an empty value, pass an empty file with --file")
    return value


def _show_list(reply: "SecretsReply", console: "Console", *, only_cluster: bool) -> None:
    from orca.cli.text_layout import Column, clean
    from orca.model.ids import display_name

    if only_cluster:
        import msgspec

        reply = msgspec.structs.replace(reply, secrets=tuple(one for one in reply.secrets if one.id.startswith("/")))
    if console.as_json:
        console.data(reply)
        return
    from orca.cli.nodes_and_gossip import format_span

    columns = (
        Column("SECRET", shrinks_to=12),
        Column("CHANGED", is_number=True),
        Column("BY", shrinks_to=6),
        Column("USED BY", shrinks_to=10),
    )
    rows = [
        [
            clean(one.id.removeprefix("/")) + (" (cluster)" if one.id.startswith("/") else ""),
            f"{format_span(max(0, reply.observation.at_ms - one.updated_at_ms))} ago",
            clean(one.updated_by) or "-",
            ", ".join(map(display_name, one.users)) or "none",
        ]
        for one in reply.secrets
    ]
    console.table(columns, rows)
    if not rows:
        console.line("no secrets; create one with `orca secrets set NAME`", "dim")


def _show_change(reply: "SecretsChangeReply", console: "Console", word: str = "set") -> None:
    from orca.model.ids import display_name

    if console.as_json:
        console.data(reply)
        return
    for secret in reply.changed:
        console.line(f"{secret.removeprefix('/')} {word}", "green")
    for secret in reply.unchanged:
        console.line(f"{secret.removeprefix('/')} unchanged")
    if reply.changes:
        names = ", ".join(display_name(one.service) for one in reply.changes)
        console.line(f"replacing the replicas of {names}; check progress with `orca status`")
