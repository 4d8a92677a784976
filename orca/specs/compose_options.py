"""The options of `docker compose` that decide how its files are loaded."""

from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

from orca.model.ids import ProjectName
from orca.model.sources.variables import VariablesReply
from orca.specs.stored_variables import Checkout


class ComposeOptions(msgspec.Struct, frozen=True, kw_only=True):
    """The options of `docker compose`.

    `overrides` are merged into the first file. `name` is `-p`. `has_env_files` means that `--env-file` replaces `.env`.
    For `kept`, see `NameSources`. `piped` collects what was read from named pipes, for the next load of a command.

    `env_files` are those of `--env-file`, unless their values are already in the environment. `stored_of` returns what
    a project has stored, and `checkout_at` what git says about a directory. Untrusted files may refer to anything
    inside `fence`, which is by default their own directory. `visited` collects the paths that they refer to.
    """

    overrides: tuple[Path, ...] = ()
    name: str = ""
    has_env_files: bool = False
    kept: Mapping[ProjectName, ProjectName] = {}
    piped: dict[Path, bytes] = {}
    env_files: tuple[Path, ...] = ()
    stored_of: Callable[[ProjectName], VariablesReply] | None = None
    checkout_at: Callable[[Path], Checkout] | None = None
    fence: Path | None = None
    visited: set[Path] = set()
