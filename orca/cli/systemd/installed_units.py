"""Find the units that Orca has installed."""

import re
from pathlib import Path
from typing import Any, NamedTuple

import asyncclick as click

from orca.cli.arguments.node_options import parse_node_arguments
from orca.cli.systemd.systemctl import Systemd
from orca.cli.systemd.unit_file import parse_unit
from orca.errors import InvalidRequestError
from orca.text import decode_text


class InstalledUnit(NamedTuple):
    """A unit file that Orca wrote. `values` are its node options."""

    name: str
    values: dict[str, Any]
    environment: dict[str, str]

    @property
    def data_dir(self) -> Path:
        """The node's data directory."""
        return Path(self.values["data_dir"])

    def runs(self, data_dir: Path | str) -> bool:
        """Return whether this is the unit of the node in `data_dir`."""
        return self.data_dir.resolve() == Path(data_dir).resolve()


def unit_name_of(text: str) -> str:
    """Return the value of `--unit` without its suffix. Raises InvalidRequestError."""
    name = text.removesuffix(".service")
    if not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,99}", name):
        raise InvalidRequestError(f"invalid --unit {text!r}", hint="use letters, digits, '_', '.' and '-': orca-n2")
    return name


def installed_units(systemd: Systemd, name: str | None = None, data_dir: str | None = None) -> list[InstalledUnit]:
    """Return the installed units, or those with `name` and `data_dir`. Raises InvalidRequestError."""
    paths = sorted(systemd.directory.glob("*.service")) if name is None else [systemd.path(unit_name_of(name))]
    units = filter(None, map(_read, paths))
    return [unit for unit in units if data_dir is None or unit.runs(data_dir)]


def _read(path: Path) -> InstalledUnit | None:
    try:
        if path.is_symlink():
            return None
        settings = parse_unit(decode_text(path.read_bytes(), str(path), is_lenient=True))
        values = settings and parse_node_arguments(settings.arguments)
    except OSError, click.UsageError:
        return None
    return (
        InstalledUnit(path.stem, values, settings.environment) if settings and values and values["data_dir"] else None
    )
