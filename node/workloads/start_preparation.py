"""Gather what a replica needs before it starts: blobs, secrets, files and mounts."""

from dataclasses import dataclass

import trio

from node.cluster.backup.restore_locks import RestoreLocks
from node.cluster.replication.blob_sharing import BlobSharing
from node.cluster.secrets import SecretValues
from node.runtime.interface import Workload
from node.runtime.workload_files import WorkloadFiles
from node.store.node_identity import Identity
from node.workloads.reconciler.events_and_effects import Assignment
from node.workloads.storage.mounts import Mounts
from node.workloads.storage.previous_writers import PreviousWriters
from orca.model.ids import AllocationId
from orca.model.spec import blobs_of


@dataclass(frozen=True, kw_only=True)
class WorkloadBuilder:
    """Turns an assignment into the `Workload` that a runtime starts."""

    identity: Identity
    restores: RestoreLocks
    blobs: BlobSharing
    secrets: SecretValues
    files: WorkloadFiles
    mounts: Mounts
    previous_writers: PreviousWriters

    async def build(self, assignment: Assignment) -> Workload:
        """Return the workload, with the spec's files written. Raises NotAvailableError."""
        allocation, spec = assignment.allocation, assignment.spec
        await self.restores.wait_for(spec, allocation.slot)
        await self.blobs.ensure(blobs_of(spec))
        await self.previous_writers.wait(allocation, spec)
        secrets = await self.secrets.of(allocation.id, spec)
        directory = ""
        if spec.files:
            fence = assignment.permit.fence
            directory = await trio.to_thread.run_sync(self.files.write, allocation.id, spec, secrets, fence)
        return Workload(
            allocation=allocation.id,
            service=allocation.service,
            revision=allocation.revision,
            template=allocation.template,
            slot=allocation.slot,
            cluster=self.identity.cluster,
            node=self.identity.node,
            spec=await self.mounts.prepare(allocation, spec),
            files_dir=directory,
            secrets=secrets,
            fence=assignment.permit.fence,
            gpus=allocation.gpus,
        )

    async def clean_up(self, allocation: AllocationId) -> None:
        """Remove the secrets and files of a removed instance."""
        self.secrets.forget(allocation)
        await trio.to_thread.run_sync(self.files.remove, allocation)
