"""`orca registry`: credentials that every node uses to pull images."""

import sys
from typing import TYPE_CHECKING, Final

from orca.cli.parser_and_dispatch import Session, argument, option, subcommand

if TYPE_CHECKING:
    from orca.cli.console import Console
    from orca.model.registry_credentials import RegistryCredentials
    from orca.model.registry_view import RegistriesReply

_ACTIONS: Final = ("ls", "login [REGISTRY]", "logout [REGISTRY]")


@subcommand(
    "registry",
    argument("words", nargs=-1, metavar="[" + " | ".join(_ACTIONS) + "]"),
    option("--username", "-u", metavar="NAME", help="login: username."),
    option("--password-stdin", is_flag=True, help="login: read the password from standard input."),
    option("--project", metavar="NAME", help="Limit the login to one project (default: all projects)."),
    option("--no-verify", is_flag=True, help="login: do not verify the credentials with the registry."),
    more="REGISTRY is HOST or HOST:PORT and defaults to Docker Hub. login prompts for the password or reads it from a "
    "pipe. Without --username it copies this host's docker login. Credentials are stored encrypted in the cluster and "
    "are never shown.",
)
async def registry_command(
    session: Session,
    words: tuple[str, ...],
    username: str | None,
    password_stdin: bool,
    project: str | None,
    no_verify: bool,
) -> int:
    """Manage registry logins."""
    import msgspec

    from orca.errors import InvalidRequestError
    from orca.model.ids import ProjectName
    from orca.model.image_reference import DEFAULT_REGISTRY, registry_name
    from orca.model.registry_view import RegistryLoginRequest

    registry = registry_name(words[1]) if len(words) > 1 else DEFAULT_REGISTRY
    if not registry:
        raise InvalidRequestError(f"invalid registry {words[1]!r}: must be HOST or HOST:PORT")
    owner = None if project is None else ProjectName(project)
    scope = "all projects" if owner is None else f"project {owner}"
    async with session.client() as client:
        match words:
            case () | ("ls",):
                reply, message = await client.about_registries.list(), ""
                usable = tuple(one for one in reply.logins if owner is None or one.project in (None, owner))
                reply = msgspec.structs.replace(reply, logins=usable)
            case ("login",) | ("login", _):
                credentials = await _credentials(registry, username, from_stdin=password_stdin)
                request = RegistryLoginRequest(credentials=credentials, project=owner, verify=not no_verify)
                reply = await client.about_registries.login(registry, request)
                message = f"stored the login to {registry} for {scope}"
            case ("logout",) | ("logout", _):
                reply = await client.about_registries.logout(registry, owner)
                message = f"removed the login to {registry} for {scope}"
            case _:
                raise InvalidRequestError(f"invalid arguments for orca registry; use one of: {', '.join(_ACTIONS)}")
    if session.console.as_json:
        session.console.data(reply)
    elif message:
        session.console.line(message, "green")
    else:
        _show(reply, session.console)
    return 0


async def _credentials(registry: str, username: str | None, *, from_stdin: bool) -> "RegistryCredentials":
    import trio

    from orca.client.docker_credentials import docker_credentials
    from orca.errors import InvalidRequestError
    from orca.model.registry_credentials import RegistryCredentials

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

    from orca.errors import InvalidRequestError

    if sys.stdin.isatty() and not from_stdin:
        return getpass("Password (hidden): ")
    try:
        return sys.stdin.buffer.read().decode("utf-8-sig").rstrip("\r\n")
    except UnicodeDecodeError:
        raise InvalidRequestError("the password on standard input is not UTF-8") from None


def _show(reply: "RegistriesReply", console: "Console") -> None:
    from orca.cli.response_tables import age
    from orca.cli.text_layout import Column, clean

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
