"""`orca system`: install, inspect and remove the systemd unit of a node on this host."""

from typing import TYPE_CHECKING, Any, Final

from orca.cli.arguments.node_options import NODE_OPTIONS, node_arguments
from orca.cli.command_group import CommandGroup
from orca.cli.parser_and_dispatch import Session, option

if TYPE_CHECKING:
    from orca.cli.output.console import Console
    from orca.cli.systemd.installed_units import InstalledUnit
    from orca.cli.systemd.systemctl import Systemd

_UNIT: Final = (
    option("--unit", "unit_name", metavar="NAME", help="Unit name, for several nodes on one host (default: orca)."),
    option("--user", "is_user", is_flag=True, help="Use the user's systemd manager (default, except for root)."),
)
_DATA_DIR: Final = option("--data-dir", metavar="DIR", help="Select the unit with this state directory.")

system_command = CommandGroup(
    "system",
    default="status",
    more="--unit, --data-dir or $ORCA_DATA_DIR selects one of several units.",
)


@system_command.subcommand(
    "install",
    *_UNIT,
    option("--print", "is_printed", is_flag=True, help="Print the unit file and change nothing."),
    option("--force", "is_forced", is_flag=True, help="Replace another unit of the same name."),
    *NODE_OPTIONS,
    examples=["orca system install --config /etc/orca/cluster.toml"],
)
def _install_unit(
    session: Session, unit_name: str | None, is_user: bool, is_printed: bool, is_forced: bool, **values: Any
) -> int:
    """Start the node now and at every boot.

    Takes the options of `orca up` and returns once the node is ready. New options replace the installed ones and
    restart the node; without any, it keeps them. With an empty data directory the node creates a new cluster; to join
    one, use `orca join --install`.
    """
    from orca.cli.systemd.installed_units import installed_units
    from orca.cli.systemd.systemctl import Systemd

    console = session.console
    systemd = Systemd(console.environ, is_user=is_user)
    units = installed_units(systemd, unit_name, _data_dir(console, unit_name, values["data_dir"]))
    if units and not node_arguments({**values, "data_dir": None}):
        values["data_dir"] = str(_only(units).data_dir)
    return _install(console, systemd, values, unit_name, is_printed=is_printed, is_forced=is_forced)


@system_command.subcommand("status", *_UNIT, _DATA_DIR, examples=["orca system status"])
def _show_units(session: Session, **selection: Any) -> int:
    """Show the installed units. Exits with 5 if one is down."""
    return _status(session.console, *_find_units(session.console, **selection))


@system_command.subcommand(
    "uninstall",
    *_UNIT,
    _DATA_DIR,
    option("--force", "is_forced", is_flag=True, help="Uninstall even if volumes will be empty after a reboot."),
    examples=["orca system uninstall"],
)
def _uninstall_unit(session: Session, is_forced: bool, **selection: Any) -> int:
    """Stop the node and remove its unit. All data is kept.

    Exits with 4 while the node owns volumes with history or failover, or runs the primary of a replicated Postgres.
    Containers keep running. If there are none, the node also removes its network rules and mounts.
    """
    systemd, units = _find_units(session.console, **selection)
    return _uninstall(session.console, systemd, _only(units), is_forced=is_forced)


def _data_dir(console: Console, unit_name: str | None, given: str | None) -> str | None:
    return given or (None if unit_name else console.environ.get("ORCA_DATA_DIR") or None)


def _find_units(
    console: Console, *, unit_name: str | None, is_user: bool, data_dir: str | None
) -> tuple[Systemd, list[InstalledUnit]]:
    """Return the selected units. Raises NotFoundError if there is none."""
    from orca.cli.systemd.installed_units import installed_units
    from orca.cli.systemd.systemctl import Systemd
    from orca.errors import NotFoundError

    systemd = Systemd(console.environ, is_user=is_user)
    data_dir = _data_dir(console, unit_name, data_dir)
    units = installed_units(systemd, unit_name, data_dir)
    systemd.check_running()
    if not units:
        which = (f" named {unit_name}" if unit_name else "") + (f" for {data_dir}" if data_dir else "")
        hint = "`orca system install` creates one"
        if systemd.is_user:
            hint += "; for a system unit, run this as root"
        raise NotFoundError(f"no Orca unit{which} is installed in {systemd.directory}", hint=hint)
    return systemd, units


def _only(units: list[InstalledUnit]) -> InstalledUnit:
    from orca.errors import AmbiguousNameError

    if len(units) > 1:
        names = ", ".join(unit.name for unit in units)
        raise AmbiguousNameError(f"several units are installed: {names}", hint="select one with --unit or --data-dir")
    return units[0]


def _install(
    console: Console,
    systemd: Systemd,
    values: dict[str, Any],
    unit_name: str | None,
    *,
    is_printed: bool,
    is_forced: bool,
) -> int:
    import msgspec

    from orca.cli.systemd.installation import install_unit
    from orca.cli.systemd.unit_plan import plan_unit
    from orca.cli.systemd.unit_status import print_installed

    plan = plan_unit(systemd, values, unit_name)
    if is_printed:
        path = systemd.path(plan.unit.name)
        if console.as_json:
            console.data({"unit": path.name, "path": str(path), "text": plan.text})
        else:
            console.line(plan.text.rstrip("\n"))
        return 0
    installed = install_unit(systemd, plan, is_forced=is_forced)
    if console.as_json:
        console.data({"result": installed.result, **msgspec.structs.asdict(installed.status)})
    else:
        print_installed(console, installed)
    return 0


def _status(console: Console, systemd: Systemd, units: list[InstalledUnit]) -> int:
    from orca.cli.systemd.unit_status import read_status, status_lines
    from orca.errors import NotAvailableError

    statuses = [read_status(systemd, unit.name, unit.data_dir) for unit in units]
    if console.as_json:
        console.data({"units": statuses})
    else:
        console.line("\n\n".join("\n".join(status_lines(status)) for status in statuses))
    return 0 if all(status.node is not None for status in statuses) else NotAvailableError.exit_code


def _uninstall(console: Console, systemd: Systemd, unit: InstalledUnit, *, is_forced: bool) -> int:
    from orca.cli.systemd.uninstall import check_data_is_in_place, describe_remains, uninstall_node

    if not is_forced:
        check_data_is_in_place(systemd, unit)
    path = systemd.path(unit.name)
    sockets, report = uninstall_node(systemd, unit)
    if console.as_json:
        removed = {"removed": path.name, "path": str(path), "data_dir": str(unit.data_dir), "sockets": sockets}
        console.data({**removed, "remains": report})
        return 0
    console.line(f"stopped and removed {path.name}; its data is kept in {unit.data_dir}")
    console.note("unless it has left, the node is still a member of its cluster")
    for note in describe_remains(report):
        console.note(note)
    for socket in sockets:
        console.note(f"stopped {socket} too; remove it if you no longer need it")
    return 0
