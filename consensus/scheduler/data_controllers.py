"""List the controllers of replicated data, and find the one for a service."""

from typing import Final

from consensus.scheduler.data_controller import DataController
from consensus.scheduler.postgres.controller import PostgresController
from consensus.state.cluster import ClusterState
from consensus.state.records.services import ServiceRecord
from orca.model.spec.service import ServiceSpec

CONTROLLERS: Final[tuple[DataController, ...]] = (PostgresController(),)


def controller_of(state: ClusterState, record: ServiceRecord) -> DataController | None:
    """Return the controller that manages the service, if it replicates its own data."""
    for controller in CONTROLLERS:
        if controller.manages(state, record):
            return controller
    return None


def replication_advice(spec: ServiceSpec) -> str:
    """Return how a service that runs alone could replicate its data; empty if no kind suits it."""
    return next(filter(None, (controller.advice(spec) for controller in CONTROLLERS)), "")
