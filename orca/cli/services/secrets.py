"""`orca secrets`: manage secrets. Values are read from a file, pipe or prompt and are never printed."""

import sys
from typing import TYPE_CHECKING, Any, Final

from orca.cli.arguments.name_completion import complete_secret
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.client import NodeClient
    from orca.model.ids import SecretId
    from orca.model.secrets.views import SecretsChangeReply, SecretsReply

_SCOPE: Final = (
    option("--project", metavar="NAME", help="Project for unqualified names (default: default)."),
    option("--cluster", "for_cluster", is_flag=True, help="Use cluster-wide secrets, available to every project."),
)
_STORED: Final = (
    option("--env", "is_variable", is_flag=True, help="Change the project's stored variables instead of secrets."),
    option("--env-file", metavar="PATH", help="Change the variables of this env file, such as web.env."),
)

secrets_command = CommandGroup(
    "secrets",
    default="ls",
    more=(
        'NAME is a name or PROJECT/NAME. Use a secret as "${secrets.NAME}" in env, or mount it with '
        'files."/run/secrets/x" = { secret = "NAME" }. Changing a secret replaces the replicas that use it.\n\n'
        "A project also remembers the env files that git does not track, for a push or a checkout that lacks them. "
        "A value set with --env or --env-file wins over that of any file, from the next deploy until you remove it."
    ),
)


@secrets_command.subcommand(
    "ls",
    option("--project", metavar="NAME", help="List only the secrets that this project can use."),
    option("--cluster", "for_cluster", is_flag=True, help="List only cluster-wide secrets."),
    examples=["orca secrets ls --project shop"],
)
async def _ls(session: Session, project: str | None, for_cluster: bool) -> None:
    """List secrets and the services that use them, without values.

    With --project, also list its stored variables, options and files.
    """
    from orca.cli.services.variable_commands import show_variables, with_variables
    from orca.model.ids import ProjectName

    _check_scope(project, for_cluster)
    async with session.client() as client:
        reply = await client.secrets(None if project is None else ProjectName(project))
        listing = None if project is None else await with_variables(client, ProjectName(project), reply)
    _show_list(listing or reply, session.console, only_cluster=for_cluster)
    if listing is not None:
        show_variables(listing, session.console)


@secrets_command.subcommand(
    "set",
    argument("name", shell_complete=complete_secret),
    *_SCOPE,
    *_STORED,
    option("--file", metavar="FILE", help="Read the value from this file, unmodified."),
    examples=[
        "orca secrets set shop/db_password",
        "orca secrets set tls_key --project shop --file key.pem",
        "orca secrets set shop/SECRET_KEY --env",
    ],
)
async def _set(
    session: Session, name: str, project: str | None, for_cluster: bool, file: str | None, **stored: Any
) -> None:
    """Create or change a secret.

    The value is read from --file, standard input or a hidden prompt. One trailing newline is removed, except with
    --file.
    """
    import trio

    _check_scope(project, for_cluster)
    async with session.client() as client:
        value = await trio.to_thread.run_sync(_value, name, file)
        await _store(client, {_id(name, project, for_cluster): value}, session.console, **stored)


@secrets_command.subcommand(
    "import",
    argument("path", metavar="FILE"),
    *_SCOPE,
    *_STORED,
    examples=["orca secrets import .env --project shop", "orca secrets import .env --env --project shop"],
)
async def _import(session: Session, path: str, project: str | None, for_cluster: bool, **stored: Any) -> None:
    """Set a secret for each variable of a .env file.

    Warns about every value that is not stored as written.
    """
    import trio

    from orca.cli.services.secret_import import read_secrets

    _check_scope(project, for_cluster)
    async with session.client() as client:
        found, warnings = await trio.to_thread.run_sync(read_secrets, path)
        for warning in warnings:
            session.console.problem(f"warning: {warning}", "yellow")
        values = {_id(name, project, for_cluster): value for name, value in found.items()}
        await _store(client, values, session.console, **stored)


async def _store(
    client: NodeClient, values: dict[SecretId, bytes], console: Console, is_variable: bool, env_file: str | None
) -> None:
    from orca.cli.services.variable_commands import change_variables

    if is_variable or env_file is not None:
        await change_variables(client, values, env_file, console)
    else:
        _show_change(await client.set_secrets(values), console)


def _removal_question(
    names: tuple[str, ...], project: str | None, for_cluster: bool, is_variable: bool, env_file: str | None
) -> str:
    secrets = ", ".join(_id(name, project, for_cluster).removeprefix("/") for name in names)
    if is_variable or env_file is not None:
        return f"Delete the stored variable {secrets}?"
    return f"Delete the cluster-wide secret {secrets}?" if for_cluster else f"Delete secret {secrets}?"


@secrets_command.subcommand(
    "rm",
    argument("names", nargs=-1, required=True, metavar="NAME...", shell_complete=complete_secret),
    *_SCOPE,
    *_STORED,
    confirm=_removal_question,
    examples=["orca secrets rm shop/db_password"],
)
async def _rm(
    session: Session,
    names: tuple[str, ...],
    project: str | None,
    for_cluster: bool,
    is_variable: bool,
    env_file: str | None,
) -> None:
    """Delete secrets that no service uses."""
    from orca.cli.services.variable_commands import change_variables

    _check_scope(project, for_cluster)
    async with session.client() as client:
        if is_variable or env_file is not None:
            removals = dict.fromkeys(_id(name, project, for_cluster) for name in names)
            await change_variables(client, removals, env_file, session.console)
            return
        for name in names:
            _show_change(await client.remove_secret(_id(name, project, for_cluster)), session.console, "removed")


@secrets_command.subcommand("rotate", examples=["orca secrets rotate"])
async def _rotate(session: Session) -> None:
    """Re-encrypt all secrets with a new key.

    No value changes, and no replica restarts.
    """
    async with session.client() as client:
        reply = await client.rotate_data_key()
    session.console.result(reply, f"re-encrypted {reply.secrets} secrets with data key {reply.version}")


def _check_scope(project: str | None, for_cluster: bool) -> None:
    from orca.errors import InvalidRequestError

    if for_cluster and project is not None:
        raise InvalidRequestError("--project and --cluster are mutually exclusive")


def _id(name: str, project: str | None, for_cluster: bool) -> SecretId:
    """Resolve `name` to a secret ID. Raises InvalidRequestError if it conflicts with the options."""
    from orca.errors import InvalidRequestError
    from orca.model.ids import DEFAULT_PROJECT, ProjectName, SecretId
    from orca.model.secrets.references import secret_id

    if "/" in name:
        if for_cluster or (project is not None and not name.startswith(f"{project}/")):
            raise InvalidRequestError(f"{name} already includes a project; omit --project and --cluster")
        return SecretId(name)
    return secret_id(None if for_cluster else ProjectName(project or DEFAULT_PROJECT), name)


def _value(name: str, path: str | None) -> bytes:
    """Read the value of `name`. Blocks."""
    from getpass import getpass
    from pathlib import Path

    from orca.errors import InvalidRequestError, PayloadTooLargeError
    from orca.model.secrets.references import SECRET_BYTES_MAX

    if path is not None:
        try:
            return Path(path).read_bytes()
        except OSError as error:
            raise InvalidRequestError(f"cannot read {path}: {error.strerror or error}") from error
    if sys.stdin.isatty():
        value = getpass(f"Value for {name} (hidden): ").encode()
    else:
        value = sys.stdin.buffer.read(SECRET_BYTES_MAX + 3)  # more than the longest value with its line break
        value = value.removesuffix(b"\n").removesuffix(b"\r")
        if len(value) > SECRET_BYTES_MAX:
            raise PayloadTooLargeError(f"the input is too large: the limit for a secret is {SECRET_BYTES_MAX} bytes")
    if not value:
        raise InvalidRequestError("the value is empty", hint="to store an empty value, pass an empty file with --file")
    return value


def _show_list(reply: SecretsReply, console: Console, *, only_cluster: bool) -> None:
    from orca.cli.output.text_layout import Column, clean
    from orca.model.ids import display_name

    if only_cluster:
        import msgspec

        reply = msgspec.structs.replace(reply, secrets=tuple(one for one in reply.secrets if one.id.startswith("/")))
    if console.as_json:
        console.data(reply)
        return
    from orca.cli.cluster.nodes_and_gossip import format_span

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


def _show_change(reply: SecretsChangeReply, console: Console, word: str = "set") -> None:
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
