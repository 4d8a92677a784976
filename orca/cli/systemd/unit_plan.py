"""Choose the name, command line and environment of a node's unit."""

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final, NamedTuple

from orca.cli.arguments.node_options import NODE_OPTIONS, node_arguments, node_config
from orca.cli.systemd.installed_units import InstalledUnit, installed_units, unit_name_of
from orca.cli.systemd.systemctl import Systemd
from orca.cli.systemd.unit_file import Unit, render_unit
from orca.client.node_discovery import default_data_dir
from orca.config import NodeConfig
from orca.errors import InvalidConfigError, InvalidRequestError

_DEFAULT_NAME: Final = "orca"
_VARIABLES: Final = ("DOCKER_BUILDKIT", "DOCKER_HOST", "DOCKER_TLS_VERIFY")
_PATH_VARIABLES: Final = ("DOCKER_CONFIG", "ORCA_MODELS_DIR")
"""With `_VARIABLES`, the node's settings in the environment. No others are copied: they may hold secrets."""


class UnitPlan(NamedTuple):
    """A unit with its text and its node's configuration. `previous` is the installed unit of the same node."""

    unit: Unit
    text: str
    config: NodeConfig
    previous: InstalledUnit | None


def plan_unit(systemd: Systemd, values: dict[str, Any], unit_name: str | None) -> UnitPlan:
    """Plan the unit for the node options `values`. Raises InvalidRequestError.

    Without options other than the data directory, an installed node keeps those that it has.
    """
    _check_permanent_files(values)
    config = node_config(values["config_file"], values)
    data_dir = str(Path(config.data_dir).absolute() if config.data_dir else default_data_dir(systemd.environ))
    previous = next(iter(installed_units(systemd, data_dir=data_dir)), None)
    if previous is not None and not node_arguments({**values, "data_dir": None}):
        values = previous.values
    values = {**values, "data_dir": data_dir}
    config = node_config(values["config_file"], values)
    _check_absolute_paths(config, values["config_file"])
    unit = Unit(
        name=unit_name_of(unit_name) if unit_name is not None else previous.name if previous else _DEFAULT_NAME,
        is_user=systemd.is_user,
        python=sys.executable,
        data_dir=str(Path(data_dir).resolve()),  # the mount to wait for is the one behind any symbolic link
        arguments=node_arguments(values),
        environment=_environment(systemd.environ, previous.environment if previous else {}),
        uses_docker=config.docker,
    )
    return UnitPlan(unit, render_unit(unit), config, previous)


def _environment(environ: Mapping[str, str], installed: Mapping[str, str]) -> dict[str, str]:
    variables = {name: value for name, value in installed.items() if name != "PYTHONPATH"}
    variables |= {name: environ[name] for name in _VARIABLES if environ.get(name)}
    variables |= {name: str(Path(environ[name]).absolute()) for name in _PATH_VARIABLES if environ.get(name)}
    # The unit must run these files, even if Python found them only in the working directory or on PYTHONPATH.
    search_path = [str(Path(entry).absolute()) for entry in environ.get("PYTHONPATH", "").split(os.pathsep) if entry]
    if Path(__file__).parents[3] == Path(sys.path[0]):
        search_path.insert(0, sys.path[0])
    if search_path:
        variables["PYTHONPATH"] = os.pathsep.join(dict.fromkeys(search_path))
    return variables


def _check_permanent_files(values: dict[str, Any]) -> None:
    """Reject /dev/stdin and `<(...)`, which the unit would read as an empty file or not at all."""
    for one in NODE_OPTIONS:
        if one.metavar == "FILE" and (path := values[str(one.name)]):
            file = Path(path)
            if path.startswith(("/dev/stdin", "/dev/fd/", "/proc/")) or (file.exists() and not file.is_file()):
                raise InvalidRequestError(
                    f"{one.opts[0]} {path}: must be a regular file, which the unit reads at every start"
                )


def _check_absolute_paths(config: NodeConfig, config_file: str | None) -> None:
    """Reject paths that would mean another file in the unit, whose working directory is `/`."""
    access_log, command = config.proxy.access_log, config.acme.dns_command
    paths = {
        "ai.model": config.ai.model,
        "ai.summary.key_file": config.ai.prose.key_file,
        "proxy.not_found_page": config.proxy.not_found_page,
        "proxy.access_log": "" if access_log.startswith("/") else access_log.partition(":")[2],
        "acme.dns_command": command[0] if command and "/" in command[0] else "",
    }
    for key, path in paths.items():
        if path and not path.startswith("/"):
            raise InvalidConfigError(
                f"{config_file}: {key} has the relative path {path!r}, but a unit does not run in this directory",
                hint=f"use {Path(path).absolute()}",
            )
