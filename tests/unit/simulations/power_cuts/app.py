"""What the project's containers do to their data, and what the checks of an update find in them."""

from node.workloads.inspection.messages import FetchPages, Inspection, ReadDatabases
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding
from simulations.failover.machine import PROJECT
from simulations.failover.pool import PRESENT

OLD = "1"
NEW = "2"
MIGRATION_S = 3.0


def version_of(spec):
    return spec.source.image.partition(":")[2]


class App:
    """The new release migrates its data in two writes, `begun` and `finished`.

    Like many real ones, it does not notice a migration that was cut short. If it `erases_rows`, it does so only in
    production, and therefore passes its rehearsal.
    """

    def __init__(self, cluster):
        self._cluster = cluster
        self.begun = cluster.ledger.next_write()
        self.finished = cluster.ledger.next_write()
        self.erases_rows = False
        self.rows = 0
        """The writes that the checks see as a table."""
        self._migrations = {}
        """When each replica that is migrating will finish."""

    def replicas(self, project=None):
        """Return the containers that run on any host, by allocation."""
        found = {}
        for host in self._cluster.hosts.values():
            for allocation, container in host.containers.running.items():
                if project in {None, container.spec.project}:
                    found[allocation] = container
        return found

    def tick(self):
        now = self._cluster.world.now
        for allocation, container in self.replicas().items():
            volume = container.volume
            if volume is None or version_of(container.spec) != NEW:
                continue

            if not volume.writes & self.begun:
                if self.erases_rows and container.spec.project == PROJECT:
                    volume.writes = PRESENT
                volume.writes |= self.begun
                self._migrations[allocation] = now + MIGRATION_S
            elif allocation in self._migrations and now >= self._migrations[allocation]:
                volume.writes |= self.finished
                del self._migrations[allocation]

    def inspect(self, host, request):
        """Respond to a request of the leader, as the inspector of `host` would."""
        if isinstance(request, FetchPages):
            status = 200 if request.allocation in host.containers.running else 0
            pages = {page.address: PageFinding(status=status) for page in request.pages}
            return Inspection(findings=Findings(pages=pages))

        databases = {}
        if isinstance(request, ReadDatabases) and request.allocation in host.containers.running:
            container = host.containers.running[request.allocation]
            has_rows = bool(container.volume.writes & self.rows)
            databases[container.spec.name] = DatabaseFinding(
                service=container.spec.name,
                is_readable=request.allocation not in self._migrations,
                filled_tables=("orders",) if has_rows else (),
                empty_tables=() if has_rows else ("orders",),
            )
        return Inspection(findings=Findings(databases=databases))
