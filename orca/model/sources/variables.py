"""The variables and env files that a project keeps for deploys from a place that lacks them.

They are stored as one secret, which no service can refer to. `orca.specs.stored_variables` applies them.
"""

import enum
from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from orca.model.ids import ProjectName, RequestId, SecretId, ServiceId, StateRevision

SECRET_SUFFIX: Final = "/.variables"  # noqa: S105 - a name
DEFAULT_FILE: Final = ".env"


def variables_secret(project: ProjectName) -> SecretId:
    """Return the secret that holds the variables of `project`."""
    return SecretId(project + SECRET_SUFFIX)


class LineKind(enum.Enum):
    """How a line of a checkout's env file compares with the same file in git."""

    OWN = "own"
    COMMITTED = "committed"  # a later commit may change its value
    REMOVED = "removed"  # only git has it


class Definition(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A line of an env file. Only an own line has a `template`, its value before interpolation, unless it is bare."""

    name: str
    template: str | None = None
    kind: LineKind = LineKind.OWN

    def __repr__(self) -> str:
        return f"Definition({self.name})"


class ProjectVariables(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What git does not have of a project's env `files`, by their path from the project's directory.

    `environment` has the values that came from the shell. As in Compose, they take precedence over the
    `variable_files`, which are `.env` or those of `--env-file`. `is_complete` means that a deploy has stored all that
    it used.
    """

    environment: dict[str, str] = {}
    files: dict[str, tuple[Definition, ...]] = {}
    variable_files: tuple[str, ...] = (DEFAULT_FILE,)
    is_complete: bool = False

    def __repr__(self) -> str:
        return f"ProjectVariables({sorted(self.environment)}, files {sorted(self.files)})"

    def names(self) -> dict[str, list[str]]:
        """Return the files that define each name. A value from the shell alone has none."""
        found: dict[str, list[str]] = {name: [] for name in self.environment}
        for path, definitions in self.files.items():
            for name in dict.fromkeys(one.name for one in definitions if one.template is not None):
                found.setdefault(name, []).append(path)
        return found

    def masked(self, mask: str) -> "ProjectVariables":
        """Return the same names, with `mask` as every value."""
        files = {}
        for path, definitions in self.files.items():
            files[path] = tuple(one if one.template is None else replace(one, template=mask) for one in definitions)
        return replace(self, environment=dict.fromkeys(self.environment, mask), files=files)

    def changed(self, path: str, values: Mapping[str, str | None]) -> "ProjectVariables":
        """Return the result of setting `values` in the file `path`. None removes a name."""
        environment = dict(self.environment)
        definitions = list(self.files.get(path, ()))
        for name, value in values.items():
            # A line keeps its place, and a new one comes first, because other lines may refer to it.
            place = next((index for index, one in enumerate(definitions) if one.name == name), 0)
            definitions = [one for one in definitions if one.name != name]
            if value is not None:
                definitions.insert(place, Definition(name=name, template=literal(value)))
            if path in self.variable_files:
                environment.pop(name, None)
        return replace(self, environment=environment, files={**self.files, path: tuple(definitions)})


def literal(value: str) -> str:
    """Return the template that expands to `value`."""
    return value.replace("$", "$$")


class VariablesReply(msgspec.Struct, frozen=True, kw_only=True):
    """The stored variables of a project. A viewer gets the names alone, and `is_masked`.

    `version` is 0 if there are none. `can_store` is true in every response. `secrets` are the names of the
    project's secrets. `from_git` are the services that only pushes and webhooks have deployed.
    """

    variables: ProjectVariables = ProjectVariables()
    version: StateRevision = StateRevision(0)
    is_masked: bool = False
    can_store: bool = False
    secrets: tuple[str, ...] = ()
    from_git: tuple[ServiceId, ...] = ()


class SetVariablesRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """Replaces the stored variables, unless they are no longer at `version`. It takes effect at the next deploy."""

    variables: ProjectVariables
    version: StateRevision | None = None
    request_id: RequestId | None = None
