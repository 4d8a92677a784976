"""Put an update into a state without going through its steps."""

from consensus.state.records.restores import ServiceGoal
from consensus.state.records.updates import UpdateRecord


def put_update(state, project, phase, **fields):
    """Record an update that would return to the present revisions."""
    before = {
        record.id: ServiceGoal(revision=record.current.revision, is_running=True)
        for record in state.service_table.of_projects(project)
    }
    defaults = {"id": "u-1", "began_at_ms": 0, "phase_at_ms": 0, "downtime_s": 300.0, "has_data": True}
    state.updates[project] = UpdateRecord(
        project=project, actor="ann", phase=phase, preview="rehearsal", check=(), before=before, **defaults | fields
    )
