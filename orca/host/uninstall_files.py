"""The files in a data directory through which `orca system uninstall` and the daemon talk.

The command creates `REQUEST` and stops the daemon, which then cleans up its host and writes `REPORT`. A node that
leaves its cluster does the same unasked, because it cannot be started again. A daemon deletes both files at its start.
"""

from typing import Final

import msgspec

from orca.model.ids import ProjectName

REQUEST: Final = "uninstall-request"
REPORT: Final = "uninstall-report.json"


class UninstallReport(msgspec.Struct, frozen=True, kw_only=True):
    """What a stopped node has left on its host.

    The `pooled` projects have their current data only in its pool. If it `has_containers`, their network stays too.
    `elsewhere` has the names of the other nodes that hold current data of each project.
    """

    pooled: tuple[ProjectName, ...]
    has_containers: bool
    elsewhere: dict[ProjectName, list[str]]
