"""Uninstall a node without hiding its data.

The pool is mounted over the usual places of its volumes. Without the node, those are empty after the next boot, and
Compose would start the app on them as a new installation. So a node that owns such volumes is not uninstalled.
"""

import time
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from orca.cli.parser_and_dispatch import run_without_loop
from orca.cli.systemd.installation import uninstall_unit
from orca.cli.systemd.installed_units import InstalledUnit
from orca.cli.systemd.systemctl import Systemd
from orca.client import plain_reads
from orca.client.node_discovery import SOCKET_NAME, NodeAddress
from orca.errors import ConflictError, OrcaError, RemovedError
from orca.host.uninstall_files import REPORT, REQUEST, UninstallReport
from orca.model.ids import NodeId, ProjectName
from orca.model.services.views import ServicesReply

_EXIT_WAIT_S: Final = 15.0
_POLL_S: Final = 0.2


def check_data_is_in_place(systemd: Systemd, unit: InstalledUnit) -> None:
    """Raise ConflictError if the node has current data that other programs could not use without it."""
    reads = plain_reads(NodeAddress(socket_path=str(unit.data_dir / SOCKET_NAME)))
    try:
        node = run_without_loop(reads.node()).facts
        listed = run_without_loop(reads.services())
    except RemovedError:
        return  # it has set its data aside
    except OrcaError as error:
        if _may_have_pooled_data(systemd, unit):
            raise ConflictError(
                f"nothing was uninstalled: the node's pool may have the only current copy of volumes ({error.message})",
                hint=f"run `{systemd.command_line('systemctl start', unit.name)}` and try again. If the node cannot "
                "start, first copy the data out as in the manual's “Reach the data without Orca”, then add --force",
            ) from error
        return

    if projects := _dependent_projects(listed, node.id):
        commands = " && ".join(f"orca down {project} --plain-volumes" for project in projects)
        raise ConflictError(
            f"nothing was uninstalled: the data of {', '.join(projects)} cannot be used without this node",
            hint=f"to stop the services and put their data in its usual place on this host, run `{commands}`; to keep "
            f"them running on other nodes, run `orca drain {node.name} --with-volumes`",
        )


def _may_have_pooled_data(systemd: Systemd, unit: InstalledUnit) -> bool:
    """Judge a node that does not respond by its data directory."""
    if not (unit.data_dir / "pool").exists():
        return False

    # Right after `orca leave`, the node has closed its API but has yet to write its report.
    deadline = time.monotonic() + _EXIT_WAIT_S
    while systemd.show(unit.name)["MainPID"] != "0" and time.monotonic() < deadline:
        time.sleep(_POLL_S)
    report = _read_report(unit.data_dir)
    return report is None or bool(report.pooled)


def _dependent_projects(listed: ServicesReply, node: NodeId) -> list[ProjectName]:
    """List the projects whose pool `node` owns, or for which it runs the primary of a replicated database."""
    projects = {view.project for view in listed.failover if view.owner == node and (view.volumes or view.pending)}
    for service in listed.services:
        # A standby would take over as soon as the user stops that container, and the two would diverge.
        if service.postgres is not None and service.postgres.primary == node:
            projects.add(service.project)
    return sorted(projects)


def uninstall_node(systemd: Systemd, unit: InstalledUnit) -> tuple[list[str], UninstallReport | None]:
    """Stop the node and remove its unit. Return the socket units that were stopped, and the node's report if any."""
    request = unit.data_dir / REQUEST
    with suppress(OSError):  # a lost or full disk must not keep the unit installed; there is no report then
        request.touch()
    try:
        sockets = uninstall_unit(systemd, unit.name)
    finally:
        with suppress(OSError):
            request.unlink()
    return sockets, _read_report(unit.data_dir)


def _read_report(data_dir: Path) -> UninstallReport | None:
    try:
        return msgspec.json.decode((data_dir / REPORT).read_bytes(), type=UninstallReport)
    except OSError, msgspec.DecodeError:
        return None


def describe_remains(report: UninstallReport | None) -> list[str]:
    """Return notes on what is left of the node on this host, and on the data that is not here."""
    if report is None:
        return ["the node did not clean up: any containers keep running, and its rules and mounts stay until a reboot"]

    notes = []
    if report.has_containers:
        notes.append("its containers keep running, with their network rules; stop them before Compose uses their data")
    for project in report.pooled:
        notes.append(f"the data of {project} is still in the pool, and its volumes will be empty after a reboot")
    for project, nodes in report.elsewhere.items():
        notes.append(f"{project} has its data on {', '.join(nodes)}; do not start it with this host's volumes")
    return notes
