"""The state of a drill, and the commands that it rejects."""

import random

import pytest
from msgspec.structs import replace

from consensus.state.apply import apply
from consensus.state.commands import ClaimBackup, PutChannel, PutServices, SpecEntry
from consensus.state.commands.backups import SetBackupRepository
from consensus.state.commands.public_address import PutFloatingIp, PutZone
from consensus.state.records.backup_repository import RepositorySettings
from consensus.state.records.services import JobResult
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.app_data.backups.repository.read_only import ReadOnlyRestic
from node.app_data.backups.restored_state import restore_state
from node.app_data.drill_findings import drill_findings
from orca.cli.servers.commands import _check_drill_context
from orca.cli.servers.remote.daemon import NodeState
from orca.client.contexts import SavedContext, SavedNode
from orca.errors import ConflictError
from orca.model.backups.repository import RepositoryAccess
from orca.model.replicas.allocation import Phase
from orca.model.spec.connectivity import is_isolated, with_network
from orca.model.spec.mount_options import MountOptions
from orca.model.spec.network_options import NetworkDefinition
from orca.model.spec.service import MountKind, MountSpec, RestartPolicy, RestartSpec, ScheduleSpec
from tests.support.consensus.desired_state import make_spec
from tests.support.node.cluster.pki.cluster import NOW_MS
from tests.unit.node.app_data.backups.test_restored_state import DB, KEYS, LATER, backed_up, with_secret

STAMP = {"at_ms": NOW_MS, "actor": "ann"}
OUTSIDE = [
    PutFloatingIp(request_id="ip", floating_ip="192.0.2.7", interface="", **STAMP),
    PutChannel(request_id="channel", channel="ops", secret=DB, **STAMP),
    PutZone(
        request_id="zone",
        zone="example.com",
        provider="rfc2136",
        ttl_s=60,
        allow_private=False,
        key_version=1,
        ciphertext=b"x" * 40,
        **STAMP,
    ),
]
NFS = MountOptions(driver_options={"type": "nfs", "device": ":/files"})
UNCONFINED = [
    with_network(make_spec("web", networks=()), mode="host"),
    with_network(make_spec("web"), definitions={"default": NetworkDefinition(driver="macvlan")}),
    make_spec("web", mounts=(MountSpec(target="/f", source="files", options=NFS),)),
    make_spec("web", mounts=(MountSpec(target="/f", source="files", options=MountOptions(driver="cloud")),)),
    make_spec("web", mounts=(MountSpec(target="/f", kind=MountKind.BIND, source="/mnt/files", shared=True),)),
]


def drill_of(member):
    life = restore_state(backed_up(member), KEYS, "new", at_ms=LATER, rng=random.Random(1), is_drill=True)
    return decode_snapshot(encode_snapshot(life.state)), life.index + 1


def put(spec):
    return PutServices(request_id="put", entries=(SpecEntry(spec=spec, template="0" * 16),), **STAMP)


def test_drill_has_no_zone_floating_ip_or_channel_and_gets_none():
    member = with_secret()
    for command in OUTSIDE:
        assert not member.state_machine.apply(command).error
    state, index = drill_of(member)
    commands = [replace(one, request_id=f"again-{one.request_id}") for one in OUTSIDE]
    for offset, command in enumerate((*commands, ClaimBackup(node=KEYS.node, began_ms=LATER, at_ms=LATER))):
        assert "is a drill" in apply(state, index + offset, command).message
    assert (state.dns_zones, state.floating_ips, state.channels) == ({}, {}, {})


def test_drill_stops_the_jobs_that_would_run():
    member, once = with_secret(), RestartSpec(policy=RestartPolicy.NEVER)
    jobs = [make_spec(name, restart=once, ports=()) for name in ("finished", "running")]
    member.state_machine.put(make_spec("web"), make_spec("nightly", schedule=ScheduleSpec(cron="0 3 * * *")), *jobs)
    record = member.state.services["default/finished"]
    result = JobResult(allocation="a", slot=0, template=record.current.template, phase=Phase.COMPLETED, at_ms=NOW_MS)
    member.state.services[record.id] = replace(record, results=(result,))
    services = drill_of(member)[0].services
    assert {one.spec.name for one in services.values() if one.is_stopped} == {"nightly", "running"}
    assert services[record.id].results == (result,)


def test_restored_and_deployed_services_are_isolated():
    member = with_secret()
    member.state_machine.put(make_spec("web"))
    member.state_machine.put(make_spec("web", networks=("front", "back")))
    state, index = drill_of(member)
    assert not apply(state, index, put(make_spec("new"))).error
    assert [is_isolated(one.spec) for record in state.services.values() for one in record.revisions] == [True] * 3


@pytest.mark.parametrize("spec", UNCONFINED)
def test_service_that_cannot_be_isolated_is_stopped_reported_and_not_deployed(spec):
    member = with_secret()
    member.state_machine.put(spec)
    state, index = drill_of(member)
    assert "cannot isolate web" in apply(state, index, put(spec)).message
    assert state.services[spec.id].is_stopped
    assert [one.subject for one in drill_findings(state)] == ["this cluster", "web"]


@pytest.mark.parametrize("arguments", [("backup", "--no-lock"), ("unlock",), ("snapshots",), ("new", "--no-lock")])
async def test_read_only_repository_starts_nothing_that_may_write_or_lock(arguments, tmp_path):
    restic = ReadOnlyRestic(RepositoryAccess(url=str(tmp_path), password="x" * 64, recipient="age1"), None)
    with pytest.raises(ConflictError, match="is a drill"):
        await restic._output(*arguments)


def test_drill_is_not_saved_in_the_context_of_its_original():
    saved = SavedContext(node="ssh://root@a", cluster="c-1", nodes=(SavedNode(address="ssh://root@a", id="n-a"),))
    _check_drill_context("drill", saved, NodeState(cluster="c-1", node="n-a"))
    for first in (NodeState(), NodeState(cluster="c-1", node="n-drill")):
        with pytest.raises(ConflictError, match="a drill needs its own"):
            _check_drill_context("production", saved, first)


def test_drill_schedules_no_backups_into_the_repository_of_its_original():
    state, index = drill_of(with_secret())
    command = SetBackupRepository(request_id="set", runner=KEYS.node, settings=RepositorySettings(url="/r"), **STAMP)
    assert "makes no backups" in apply(state, index, command).message
