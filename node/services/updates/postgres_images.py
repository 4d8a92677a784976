"""Recognize from two specs that a Postgres image does not fit the data. No I/O.

This sees only names and declared volumes. A rehearsal also asks the running server.
"""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from consensus.state.cluster import ClusterState
from consensus.state.queries.replicated_data.postgres_deploy_checks import major_in_tag
from consensus.state.records.updates import UpdateRecord
from orca.model.ids import ServiceId, display_name, service_id, split_service_id
from orca.model.images.pins import image_of, pin_of
from orca.model.postgres import describe_major_change
from orca.model.spec.service import ServiceSpec
from orca.model.volumes.storage import is_scratch_path
from orca.model.volumes.use import runs_postgres

COLLATION_ADVICE: Final = (
    "Indexes on text could then miss rows. Use a tag that names the present system, such as `16-bookworm`; or stop the "
    "clients, deploy without a rehearsal, and run `REINDEX DATABASE` and `ALTER DATABASE ... REFRESH COLLATION "
    "VERSION` in each database"
)
DIRECTORY_ADVICE: Final = (
    "Keep the present image, or set `PGDATA` and mount the volume so that the server finds its data"
)
_SYSTEM_IN_TAG: Final = re.compile(r":[^/]*\b(alpine|buster|bullseye|bookworm|trixie|forky)")


def postgres_refusals(state: ClusterState, specs: Iterable[ServiceSpec]) -> Iterator[str]:
    """Describe each change after which Postgres would not open its data."""
    for present, wanted in _changed_servers(state, specs):
        name = display_name(wanted.id)
        present_major = major_in_tag(present)
        wanted_major = major_in_tag(wanted)
        if present_major and wanted_major and present_major != wanted_major:
            yield f"{name}: {describe_major_change(present_major, wanted_major)}"
        elif volumes := _moved_volumes(present, wanted):
            yield f"{name}: the new image keeps its data in {volumes}, so it may start empty. {DIRECTORY_ADVICE}"


def postgres_warnings(state: ClusterState, specs: Iterable[ServiceSpec]) -> Iterator[str]:
    """Describe the refusals, and the changes that only a rehearsal can judge."""
    for present, wanted in _changed_servers(state, specs):
        yield from postgres_refusals(state, [wanted])
        name = display_name(wanted.id)
        if present.env.get("PGDATA") != wanted.env.get("PGDATA"):
            yield f"{name}: `PGDATA` changes, and Postgres creates an empty database where it finds none"

        # A tag that names no system is some release of Debian.
        systems = {_system_in_tag(present), _system_in_tag(wanted)}
        if len(systems) > 1 and ("alpine" in systems or "" not in systems):
            yield f"{name}: the new image has another system, and so may have other collations. {COLLATION_ADVICE}"


def failed_server_advice(update: UpdateRecord, service: ServiceId) -> Iterator[str]:
    """Yield the way forward if `service` is a Postgres server that fails with its new image, and so cannot be asked."""
    _, name = split_service_id(service)
    for database in update.baseline.databases.values():
        if database.service == name and database.major and service_id(update.project, name) in update.images:
            yield (
                f"The data is of Postgres {database.major}, which no other major version opens. Use a tag of "
                f"{database.major}, or deploy the new version as a new service and copy the data with `pg_dumpall`"
            )


def _changed_servers(state: ClusterState, specs: Iterable[ServiceSpec]) -> Iterator[tuple[ServiceSpec, ServiceSpec]]:
    """Yield the specs before and after of each server that keeps a volume. One with a new volume is meant to be new."""
    for wanted in specs:
        record = state.services.get(wanted.id)
        if record is None or not runs_postgres(record.spec):
            continue
        present = record.spec
        volumes = {mount.source for mount in present.mounts if not mount.read_only}
        if not volumes or not volumes.isdisjoint(mount.source for mount in wanted.mounts):
            yield present, wanted


def _moved_volumes(present: ServiceSpec, wanted: ServiceSpec) -> str:
    """List the `VOLUME` paths that the new image adds, unless the spec mounts something there."""
    if pin_of(present).origin is None:
        return ""
    known = {*pin_of(present).volumes, *(mount.target for mount in wanted.mounts)}
    return ", ".join(path for path in pin_of(wanted).volumes if path not in known and not is_scratch_path(path))


def _system_in_tag(spec: ServiceSpec) -> str:
    found = _SYSTEM_IN_TAG.search(image_of(spec))
    return "" if found is None else found[1]
