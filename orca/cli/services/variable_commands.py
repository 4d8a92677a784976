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
from orca.model.secrets.references import split_secret_id
from orca.model.secrets.views import SecretsReply
from orca.model.sources.variables import SetVariablesRequest
from orca.specs.remembered_inputs import options_of

_NAME: Final = re.compile(r"[\w.\-\[\]]+")


class SecretsListing(SecretsReply, frozen=True, kw_only=True):
    """A project's secrets, and the names of its stored `variables`, each with the files that define it.

    `by_hand` are those that were set by hand. `options` and `files` are the others that the project remembers.
    """

    variables: dict[str, list[str]]
    by_hand: list[str]
    options: list[str]
    files: list[str]


async def with_variables(client: NodeClient, project: ProjectName, reply: SecretsReply) -> SecretsListing:
    """Add the project's stored variables to `reply`."""
    stored = (await client.about_sources.variables(project)).variables
    return SecretsListing(
        observation=reply.observation,
        secrets=reply.secrets,
        variables=dict(sorted(stored.names().items())),
        by_hand=sorted({line.name for _, line in stored.lines_by_hand()}),
        options=options_of(stored),
        files=sorted(stored.contents),
    )


def show_variables(listing: SecretsListing, console: Console) -> None:
    """Print what the project remembers, if anything."""
    if console.as_json:
        return
    rows = []
    for name, files in listing.variables.items():
        origin = ", ".join(files) or "the shell"
        rows.append([clean(name), clean(f"{origin} (set by hand)" if name in listing.by_hand else origin)])
    if rows:
        console.line("")
        console.table((Column("STORED VARIABLE"), Column("FROM", shrinks_to=10)), rows)

    if listing.options or listing.files:
        console.line("")
    if listing.options:
        console.line(clean(f"remembered options: {' '.join(listing.options)}"))
    if listing.files:
        console.line(clean(f"remembered files: {', '.join(listing.files)}"))
    if listing.options or listing.files:
        console.line("to stop using one, see --forget in `orca deploy --help`", "dim")


async def change_variables(
    client: NodeClient, values: Mapping[SecretId, bytes | None], env_file: str | None, console: Console
) -> None:
    """Set variables, or remove those whose value is None. Without `env_file`, they are those of `.env`."""
    project, changes = _checked(values)
    stored = await client.about_sources.variables(project)
    if stored.is_masked:
        raise ForbiddenError("permission denied: changing variables needs the deployer role")

    variables = stored.variables
    key = None if env_file is None else posixpath.normpath(env_file)
    where = key or ", ".join(variables.variable_files)
    if values_to_set := {name: value for name, value in changes.items() if value is not None}:
        variables = variables.with_values(values_to_set, key)
    for name in [name for name in changes if name not in values_to_set]:
        changed = variables.without_value(name, key)
        if changed == variables:
            raise NotFoundError(
                f"{project} has no stored variable {name} in {where}", hint=f"see `orca secrets ls --project {project}`"
            )
        variables = changed

    request = SetVariablesRequest(variables=variables, version=stored.version)
    reply = await client.about_sources.set_variables(project, request)
    if console.as_json:
        console.data(reply)
        return
    for name, value in changes.items():
        console.line(clean(f"{project}/{name} {'removed from' if value is None else 'set in'} {where}"), "green")
    console.line("this takes effect at the next deploy, push or webhook")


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
