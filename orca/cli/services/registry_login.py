"""`orca registry`: credentials that every node uses to pull images."""

import sys
from typing import TYPE_CHECKING, Final

from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, argument, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.model.images.registries import RegistriesReply
    from orca.model.images.registry_credentials import RegistryCredentials

_REGISTRY: Final = argument("host", required=False, metavar="[REGISTRY]")

registry_command = CommandGroup(
    "registry",
    default="ls",
    more=(
        "REGISTRY is HOST or HOST:PORT and defaults to Docker Hub. Credentials are stored encrypted in the cluster and "
        "are never shown."
    ),
)


@registry_command.subcommand(
    "ls",
    option("--project", metavar="NAME", help="List only the logins that this project can use."),
    examples=["orca registry ls"],
)
async def _ls(session: Session, project: str | None) -> None:
    """List the stored logins."""
    from msgspec.structs import replace

    async with session.client() as client:
        reply = await client.about_registries.list()
    if project is not None:
        reply = replace(reply, logins=tuple(login for login in reply.logins if login.project in (None, project)))
    if session.console.as_json:
        session.console.data(reply)
    else:
        _show(reply, session.console)


@registry_command.subcommand(
    "login",
    _REGISTRY,
    option("--username", "-u", metavar="NAME", help="Username (default: copy this host's docker login)."),
    option("--password-stdin", is_flag=True, help="Read the password from standard input."),
    option("--project", metavar="NAME", help="Limit the login to one project (default: all projects)."),
    option("--no-verify", is_flag=True, help="Do not verify the credentials with the registry."),
    examples=["orca registry login ghcr.io --username alice"],
)
async def _login(
    session: Session, host: str | None, username: str | None, password_stdin: bool, project: str | None, no_verify: bool
) -> None:
    """Store a login for all nodes.

    Prompts for the password, or reads it from a pipe. REGISTRY defaults to Docker Hub.
    """
    from orca.model.ids import ProjectName
    from orca.model.images.registries import RegistryLoginRequest

    registry, owner = _registry(host), None if project is None else ProjectName(project)
    async with session.client() as client:
        credentials = await _credentials(registry, username, from_stdin=password_stdin)
        request = RegistryLoginRequest(credentials=credentials, project=owner, verify=not no_verify)
        reply = await client.about_registries.login(registry, request)
    session.console.result(reply, f"stored {_describe(host, project)}")


@registry_command.subcommand(
    "logout",
    _REGISTRY,
    option("--project", metavar="NAME", help="Remove this project's login (default: the one for all projects)."),
    confirm=lambda host, project: f"Remove {_describe(host, project)}?",
    examples=["orca registry logout ghcr.io"],
)
async def _logout(session: Session, host: str | None, project: str | None) -> None:
    """Remove a login.

    REGISTRY defaults to Docker Hub.
    """
    from orca.model.ids import ProjectName

    registry = _registry(host)
    async with session.client() as client:
        reply = await client.about_registries.logout(registry, None if project is None else ProjectName(project))
    session.console.result(reply, f"removed {_describe(host, project)}")


def _registry(host: str | None) -> str:
    from orca.errors import InvalidRequestError
    from orca.model.images.references import DEFAULT_REGISTRY, registry_name

    registry = DEFAULT_REGISTRY if host is None else registry_name(host)
    if not registry:
        raise InvalidRequestError(f"invalid registry {host!r}: must be HOST or HOST:PORT")
    return registry


def _describe(host: str | None, project: str | None) -> str:
    scope = "all projects" if project is None else f"project {project}"
    return f"the login to {_registry(host)} for {scope}"


async def _credentials(registry: str, username: str | None, *, from_stdin: bool) -> RegistryCredentials:
    import trio

    from orca.client.docker_credentials import docker_credentials
    from orca.errors import InvalidRequestError
    from orca.model.images.registry_credentials import RegistryCredentials

    if username is not None:
        password = await trio.to_thread.run_sync(_read_password, from_stdin, abandon_on_cancel=True)
        return RegistryCredentials(username=username, password=password)
    if from_stdin:
        raise InvalidRequestError("--password-stdin needs --username")
    found = await docker_credentials(registry)
    if found is None:
        raise InvalidRequestError(
            f"this host has no docker login for {registry}", hint=f"orca registry login {registry} --username NAME"
        )
    return found


def _read_password(from_stdin: bool) -> str:
    from getpass import getpass

    from orca.text import read_standard_input

    if sys.stdin.isatty() and not from_stdin:
        return getpass("Password (hidden): ")
    return read_standard_input(keeps_line_ends=True).rstrip("\r\n")


def _show(reply: RegistriesReply, console: Console) -> None:
    from orca.cli.output.response_tables import age
    from orca.cli.output.text_layout import Column, clean

    if not reply.logins:
        console.line("no registry logins; add one with `orca registry login REGISTRY --username NAME`")
        return
    now_ms = reply.observation.at_ms
    console.table(
        (Column("REGISTRY"), Column("PROJECT"), Column("AGE", is_number=True), Column("STORED BY")),
        [
            [one.registry, one.project or "(all)", age(one.updated_at_ms, now_ms), clean(one.updated_by)]
            for one in reply.logins
        ],
    )
