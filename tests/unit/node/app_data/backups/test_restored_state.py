"""The initial state of a restored cluster."""

import random

import pytest

from consensus.state.commands import (
    CommitPlan,
    CreateApiToken,
    EncryptedEntry,
    LabelNode,
    PutSecrets,
    RaiseSchema,
    RolloutUpdate,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.queries.access.preview_names import is_within
from consensus.state.snapshot import encode_snapshot
from node.app_data.backups.archive_contents import PreparedBackup, SnapshotInfo, describe
from node.app_data.backups.restored_state import RestoredCluster, restore_state
from node.cluster.pki.data_keys import DataKeys
from node.cluster.pki.local_key_store import make_keys
from node.cluster.pki.peer_verification import verify_certificate
from orca.backups.archive import Backup
from orca.errors import InvalidRequestError, RemovedError
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.ids import AllocationId, LogIndex, NodeId, RequestId, SecretId, ServiceId
from orca.model.replicas.allocation import Allocation
from orca.model.services.views import RolloutState
from orca.model.spec.job_derivation import ONE_OFF
from orca.model.spec.service import RestartPolicy, RestartSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import digest, done
from tests.support.node.cluster.pki.cluster import CLUSTER, HOUR_MS, NOW_MS, Member

DB = SecretId("default/db")
LATER = WallMs(NOW_MS + HOUR_MS)
KEYS = make_keys(NodeId("n-new"))


def backed_up(member: Member, *, has_keys: bool = True) -> Backup:
    state = member.state.freeze()
    moment = SnapshotInfo(
        cluster=CLUSTER,
        node="founder",
        at_ms=NOW_MS,
        index=LogIndex(member.state_machine.index),
        epoch=3 << 32,
        is_confirmed=True,
    )
    data_keys = {version: member.data_keys.key(version) for version in state.data_keys}
    prepared = PreparedBackup(state=state, data_keys=data_keys, moment=moment)
    return Backup(about=describe(prepared), data_keys=data_keys if has_keys else {}, state=encode_snapshot(state))


def with_secret() -> Member:
    member = Member()
    version, sealed = member.data_keys.seal(DB, b"hunter2")
    entry = EncryptedEntry(secret=DB, key_version=version, ciphertext=sealed)
    member.state_machine.apply(PutSecrets(request_id=RequestId("db"), at_ms=NOW_MS, actor="ann", entries=(entry,)))
    return member


def renewed(member: Member, name: str = "founder") -> RestoredCluster:
    return restore_state(backed_up(member), KEYS, name, at_ms=LATER, rng=random.Random(1))


def test_restored_node_decrypts_every_secret_and_inherits_name_and_labels() -> None:
    member = with_secret()
    label = LabelNode(
        request_id=RequestId("l"), at_ms=NOW_MS, actor="ann", node=member.keys.node, labels={"disk": "ssd"}
    )
    member.state_machine.apply(label)
    life = renewed(member)
    (node,) = life.state.nodes.values()
    assert (node.id, node.name, node.labels) == (KEYS.node, "founder", {"disk": "ssd"})
    record = life.state.secrets[DB]
    data_keys = DataKeys(CLUSTER, KEYS, lambda: life.state)
    assert data_keys.open(DB, record.key_version, record.ciphertext) == b"hunter2"
    assert life.state.data_keys[record.key_version].is_exposed, "the old nodes knew it, so it is replaced"
    assert int(life.index) == int(life.state.revision)


def test_old_and_restored_clusters_reject_each_other() -> None:
    member = with_secret()
    life = renewed(member)
    anchors = life.own.authorities
    with pytest.raises(RemovedError, match="was removed from this cluster by restore"):
        verify_certificate(member.certificate, life.state, anchors, cluster=CLUSTER, now_ms=LATER, is_current=False)
    own = verify_certificate(life.own.certificate, life.state, anchors, cluster=CLUSTER, now_ms=LATER, is_current=True)
    assert own == KEYS.node
    assert (life.epoch >> 32, life.state.epoch) == (4, 4)
    assert life.own.gossip_key_version == life.state.settings.gossip_key_version == 2
    assert life.state.settings.gossip_key_removals == len(life.state.revoked)


def test_restore_reschedules_replicas_skips_finished_jobs_and_resets_deadlines() -> None:
    member = with_secret()
    cluster = member.state_machine
    once = RestartSpec(policy=RestartPolicy.NEVER)
    run = make_spec("run-1", restart=once, labels={ONE_OFF: "web"})
    cluster.put(make_spec("web"), make_spec("migrate", restart=once), run)
    records = [cluster.record(f"default/{name}") for name in ("migrate", "run-1")]
    allocation = Allocation(
        id=AllocationId("copy"),
        service=records[0].id,
        revision=records[0].current.revision,
        template=records[0].current.template,
        slot=0,
        node=member.keys.node,
    )
    ends = tuple(
        RolloutUpdate(
            service=one.id,
            revision=one.current.revision,
            state=RolloutState.COMPLETED,
            healthy=1,
            deadline_at_ms=one.rollout.deadline_at_ms,
        )
        for one in records
    )
    plan = CommitPlan(base=member.state.revision, at_ms=NOW_MS, placements=(allocation,), rollouts=ends)
    assert not cluster.apply(plan).error
    state = renewed(member).state
    assert not state.allocations
    assert {str(one.spec.name): one.is_stopped for one in state.services.values()} == {
        "web": False,
        "migrate": False,
        "run-1": True,
    }
    assert state.services[ServiceId("default/web")].rollout.deadline_at_ms > LATER


def test_backup_of_an_older_schema_is_migrated_as_an_upgrade_would() -> None:
    member = with_secret()
    cluster = member.state_machine
    cluster.state.schema = 5
    cluster.put(make_spec(project="shop--payroll"))
    token = {"token": "t1", "name": "ci", "secret_hash": digest("ci"), "role": ApiRole.ADMIN}
    done(cluster, CreateApiToken, actor="sso:former@example.com", **token)

    restored = renewed(member).state
    cluster.at_ms = LATER
    done(cluster, RaiseSchema, to=SCHEMA)

    for state in (restored, cluster.state):
        assert state.schema == SCHEMA
        assert not is_within(state, ["shop"], "shop--payroll"), "a limit on `shop` must not gain this project"
        assert is_within(state, ["shop"], "shop--staging")
        assert state.api_tokens["t1"].owner == "former@example.com"
        assert list(state.former_sso_users) == ["former@example.com"]


def test_backup_without_a_data_key_that_it_needs_is_rejected() -> None:
    with pytest.raises(InvalidRequestError, match="data key 1"):
        restore_state(backed_up(with_secret(), has_keys=False), KEYS, "a", at_ms=LATER, rng=random.Random(1))
