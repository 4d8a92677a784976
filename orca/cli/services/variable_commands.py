"""The part of `orca secrets` that lists and changes the variables which a project has stored."""

import posixpath
import re
from collections.abc import Mapping
from typing import Final

from orca.cli.output.console import Console
from orca.cli.output.text_layout import Column, clean
from orca.client import NodeClient
from orca.errors import ForbiddenError, InvalidRequestError, NotFoundError
from orca.model.ids import ProjectName, SecretId
from orca.model.secret_view import SecretsReply
from orca.model.secrets import split_secret_id
from orca.model.sources.variables import SetVariablesRequest

_NAME: Final = re.compile(r"[\w.\-\[\]]+")


class SecretsListing(SecretsReply, frozen=True, kw_only=True):
    """A project's secrets, and the names of its stored `variables`, each with the files that define it."""

    variables: dict[str, list[str]]


async def with_variables(client: NodeClient, project: ProjectName, reply: SecretsReply) -> SecretsListing:
    """Add the project's stored variables to `reply`."""
    names = (await client.about_sources.variables(project)).variables.names()
    return SecretsListing(observation=reply.observation, secrets=reply.secrets, variables=dict(sorted(names.items())))


def show_variables(listing: SecretsListing, console: Console) -> None:
    """Print the table of the stored variables, if there are any."""
    rows = [[clean(name), clean(", ".join(files)) or "the shell"] for name, files in listing.variables.items()]
    if rows and not console.as_json:
        console.line("")
        console.table((Column("STORED VARIABLE"), Column("FROM", shrinks_to=10)), rows)


async def change_variables(
    client: NodeClient, values: Mapping[SecretId, bytes | None], env_file: str | None, console: Console
) -> None:
    """Set variables, or remove those whose value is None. Without `env_file`, they are those of `.env`."""
    project, changes = _checked(values)
    stored = await client.about_sources.variables(project)
    if stored.is_masked:
        raise ForbiddenError("permission denied: changing variables needs the deployer role")

    variables = stored.variables
    paths = variables.variable_files if env_file is None else (posixpath.normpath(env_file),)
    for name, value in changes.items():
        if value is not None:
            variables = variables.changed(paths[-1], {name: value})
            continue
        without = variables
        for path in paths:
            without = without.changed(path, {name: None})
        if without.names().get(name) == variables.names().get(name):
            where = ", ".join(paths)
            raise NotFoundError(
                f"{project} has no stored variable {name} in {where}", hint=f"see `orca secrets ls --project {project}`"
            )
        variables = without

    request = SetVariablesRequest(variables=variables, version=stored.version)
    reply = await client.about_sources.set_variables(project, request)
    if console.as_json:
        console.data(reply)
        return
    for name, value in changes.items():
        console.line(clean(f"{project}/{name} {'removed from' if value is None else 'set in'} {paths[-1]}"), "green")
    console.line("this takes effect at the next push, webhook or deploy from a checkout without that file")


def _checked(values: Mapping[SecretId, bytes | None]) -> tuple[ProjectName, dict[str, str | None]]:
    """Return the one project of `values`, and their texts by name. Raises InvalidRequestError."""
    projects = {split_secret_id(secret)[0] for secret in values}
    project = projects.pop()
    if project is None or projects:
        raise InvalidRequestError("variables belong to one project", hint="name it with --project")

    changes: dict[str, str | None] = {}
    for secret, value in values.items():
        name = split_secret_id(secret)[1]
        if not _NAME.fullmatch(name):
            raise InvalidRequestError(f"invalid variable name {name[:80]!r}", hint="use letters, digits and `_`")
        try:
            changes[name] = None if value is None else value.decode()
        except UnicodeDecodeError as error:
            raise InvalidRequestError(f"the value of {name} is not valid UTF-8") from error
    return project, changes
