"""The scheduler's controller for replicated Postgres databases."""

from collections.abc import Mapping

from msgspec.structs import replace

from consensus.postgres.group import PostgresGroup
from consensus.scheduler.postgres.members import ending_groups
from consensus.scheduler.postgres.outage import write_outage
from consensus.scheduler.postgres.replicas import reconcile_postgres
from consensus.state.cluster import ClusterState
from consensus.state.commands import CommitPlan
from consensus.state.records.services import ServiceRecord
from orca.model.ids import ServiceId
from orca.model.images.pins import image_of
from orca.model.images.references import parse_reference
from orca.model.spec.service import ServiceSpec


class PostgresController:
    """A `DataController`."""

    reconcile = staticmethod(reconcile_postgres)
    ending_groups = staticmethod(ending_groups)
    write_outage = staticmethod(write_outage)

    def manages(self, state: ClusterState, record: ServiceRecord) -> bool:
        """Return whether the service has `postgres`, or still has the group of a revision that did."""
        return record.spec.postgres is not None or record.id in state.postgres

    def with_groups(self, plan: CommitPlan, groups: Mapping[ServiceId, PostgresGroup | None]) -> CommitPlan:
        """Set the plan's `postgres`."""
        return replace(plan, postgres=dict(groups))

    def advice(self, spec: ServiceSpec) -> str:
        """Return the setting for a service whose image is named `postgres`, from any registry."""
        if image_of(spec) and parse_reference(image_of(spec)).repository.rpartition("/")[2] == "postgres":
            return "replicate it: set `postgres: {standbys: 2}`, in Compose under `x-orca`"
        return ""
