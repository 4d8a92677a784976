"""Gather what a replica needs before it starts: blobs, secrets, files and mounts."""

from collections.abc import Callable
from dataclasses import dataclass

import trio
from msgspec.structs import replace

from consensus.state.cluster import ClusterState
from consensus.state.queries.failover.kept_hostnames import kept_hostname
from node.app_data.backups.restore_locks import RestoreLocks
from node.app_data.postgres.container import supervised
from node.app_data.volumes.mounts import Mounts
from node.app_data.volumes.previous_writers import PreviousWriters
from node.app_data.write_settings import with_start_script
from node.cluster.replication.blob_sharing import BlobSharing
from node.cluster.secrets import SecretValues
from node.runtime.docker.image.inventory import ImageInventory
from node.runtime.interface import Workload
from node.runtime.workload_files import WorkloadFiles
from node.store.node_identity import Identity
from node.workloads.preview_replicas import as_preview_of
from node.workloads.reconciler.events_and_effects import Assignment
from orca.errors import NotAvailableError
from orca.model.ids import AllocationId
from orca.model.images.pins import image_of, pin_of
from orca.model.spec.service import ServiceSpec, blobs_of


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
    state: Callable[[], ClusterState]
    images: ImageInventory | None

    async def build(self, assignment: Assignment, *, is_starting: bool = False) -> Workload:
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
        revealed = await self._supervised(await self.secrets.reveal(spec))
        if hostname := kept_hostname(self.state(), spec, allocation.slot):
            revealed = replace(revealed, source=replace(revealed.source, hostname=hostname))
        if (preview := self.state().project_copies.get(spec.project)) is not None:
            revealed = await as_preview_of(preview.source, revealed, allocation.slot)
        must_wait = assignment.permit.must_wait
        mounted = await self.mounts.prepare(allocation, revealed, must_wait=must_wait, is_starting=is_starting)
        return Workload(
            allocation=allocation.id,
            service=allocation.service,
            revision=allocation.revision,
            template=allocation.template,
            slot=allocation.slot,
            cluster=self.identity.cluster,
            node=self.identity.node,
            spec=mounted,
            files_dir=directory,
            secrets=secrets,
            fence=assignment.permit.fence,
            gpus=allocation.gpus,
        )

    async def _supervised(self, spec: ServiceSpec) -> ServiceSpec:
        """Return `spec` with Orca's script around its server, if it is a replicated Postgres or has a write setting."""
        if self.images is None or (spec.postgres is None and not spec.has_append_only_file):
            return spec
        name, pin = image_of(spec), pin_of(spec)
        image = await (self.images.find(name, pin) if pin.digest else self.images.inspect(name))
        if spec.postgres is not None:
            return supervised(spec, self.state().postgres.get(spec.id), image)

        # Without the script, `--appendonly yes` would make the server ignore its dump. Its status reports the gap.
        if image is not None and not await self.images.has_shell(image):
            return spec

        record = self.state().services.get(spec.id)
        if record is None:
            raise NotAvailableError("the service has been removed")
        return with_start_script(spec, record, image)

    async def clean_up(self, allocation: AllocationId) -> None:
        """Remove the secrets and files of a removed instance."""
        self.secrets.forget(allocation)
        await trio.to_thread.run_sync(self.files.remove, allocation)
