"""`apply` is total and deterministic for any command, including plans that no scheduler would make."""

import functools
import hashlib
import itertools
import os
import subprocess
import sys
from collections import Counter
from typing import get_args

import msgspec
import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from consensus.state.apply import apply
from consensus.state.cluster import ClusterState, Outcome
from consensus.state.commands import (
    AdmitNode,
    Autoscale,
    Change,
    ClaimNotifications,
    Command,
    DeleteSecrets,
    EncryptedEntry,
    NotificationEntry,
    PromoteService,
    PutChannel,
    PutDataKey,
    PutSecrets,
    PutServices,
    RaiseSchema,
    RestartService,
    RollbackService,
    ScaleService,
    StartService,
    decode_command,
    encode_command,
)
from consensus.state.commands.backups import (
    ClaimRepository,
    RecordRepositoryStatus,
    RecordRestoreProgress,
    SetBackupRepository,
)
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.credentials import MoveSecret, ReencryptSecrets
from consensus.state.commands.failover import SwitchProject
from consensus.state.commands.following import RecordTags, SkipImages
from consensus.state.commands.image_pins import PinImage
from consensus.state.commands.postgres import ResetReplication, SwitchPrimary
from consensus.state.commands.previews import ExpirePreview, PreviewEntry
from consensus.state.commands.public_address import AdoptDomain, PutZone
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData, ReportRestore, RestoreProject
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.commands.updates import BeginUpdate, ReportUpdate
from consensus.state.commands.volume_transfers import BeginSwitch, FinishMove, SwitchOwner
from consensus.state.commands.volumes import Reservation, ReserveVolumes
from consensus.state.handlers.quotas import ResourceUsage, project_usage
from consensus.state.queries.previews.specs import confined
from consensus.state.queries.volume_transfers import barred_nodes
from consensus.state.queries.volumes.groups import owners
from consensus.state.records.backup_repository import RepositorySettings, RepositoryStatus
from consensus.state.records.previews import PreviewRecord
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.services.updates.following.policy import passed_check
from orca.errors import error_classes
from orca.model.events import Severity
from orca.model.ids import LogIndex, ProjectName
from orca.model.images.pins import ImagePin, with_pin
from orca.model.ingress.public_address import DnsProvider
from orca.model.restores.views import SourceKind, VolumeSource
from orca.model.spec.rollout import DeployStrategy
from orca.model.spec.scaling import ScaleSpec
from orca.model.spec.service import RouteSpec
from orca.model.updates.setting import UpdateSetting
from tests.support.consensus.desired_state import image
from tests.support.consensus.scheduler.failover_world import FailoverWorld, app
from tests.support.example_counts import examples
from tests.support.node.restores import RestoreWorld
from tests.support.node.update_world import UpdateWorld
from tests.support.paths import ROOT
from tests.support.postgres_site import Site, database
from tests.unit.consensus.state.command_adapter import on_present_state
from tests.unit.consensus.state.command_strategies import COMMANDS, COPYING, logs, transfer_logs

GATED = (PutServices, ScaleService, StartService, RestartService, RollbackService)
TO_SCHEMA_3 = (
    *(msgspec.structs.replace(one, schema=3) for one in COPYING if isinstance(one, AdmitNode) and one.schema == 2),
    RaiseSchema(request_id="to 3", at_ms=1, actor="leader", to=3),
)
SWITCHED = (
    *COPYING,
    *TO_SCHEMA_3,
    BeginSwitch(at_ms=0, move="m"),
    SwitchOwner(at_ms=0, move="m", fingerprints={"default/data": "f"}),
)


def run(commands: list[Command], state: ClusterState) -> tuple[list[Command], list[Outcome]]:
    outcomes: list[Outcome] = []
    sent: list[Command] = []
    for index, drawn in enumerate(commands, start=1):
        command = on_present_state(drawn, state, index)
        before, fences = image(state), highest_fence(state)
        claims = {project: project_usage(state, project) for project in state.quotas}
        is_repeated = getattr(command, "request_id", None) in state.requests
        expiring = state.project_copies.get(command.project) if isinstance(command, ExpirePreview) else None
        outcome = apply(state, LogIndex(index), command)
        state.check_invariants()
        if outcome.error:
            assert outcome.error in error_classes(), f"{outcome.error} is no code of an error"
            assert outcome.message
        if outcome.error or is_repeated:
            assert image(state) == before, "a refusal or a repetition changed something"
        if isinstance(command, GATED):
            check_quotas(state, claims)
        has_removed_preview = expiring is not None and not expiring.is_expired and not outcome.error
        is_audited = (isinstance(command, Change | AdmitNode) and not is_repeated) or has_removed_preview
        assert (LogIndex(index) in {**state.audit, **state.refusals}) == is_audited
        for lease in outcome.leases if not is_repeated else ():
            assert lease.epoch <= fences or lease.epoch == (state.epoch << 40) + index, "a number was given twice"
        assert state.revision <= index
        sent.append(command)
        outcomes.append(outcome)
    return sent, outcomes


def check_quotas(state: ClusterState, before: dict[ProjectName, ResourceUsage]) -> None:
    """Who takes more than his quota did not get there by a change that somebody asked for."""
    for project, quota in state.quotas.items():
        claim = project_usage(state, project)
        assert quota.copies is None or claim.copies <= max(quota.copies, before[project].copies)
        assert quota.cpu_milli is None or claim.cpu_milli <= max(quota.cpu_milli, before[project].cpu_milli)
        assert quota.cpu_milli is None or claim.cpu_unbound <= before[project].cpu_unbound


def highest_fence(state: ClusterState) -> int:
    return max((lease.epoch for lease in state.leases.values()), default=0)


@settings(
    max_examples=examples(150), deadline=None, suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large]
)
@given(logs(60))
def test_any_commands_yield_a_consistent_deterministic_state(commands: list[Command]) -> None:
    state = ClusterState()
    sent, outcomes = run(commands, state)
    other = ClusterState()
    again = [apply(other, LogIndex(at), decode_command(encode_command(one))) for at, one in enumerate(sent, start=1)]
    assert again == outcomes
    assert encode_snapshot(other) == encode_snapshot(state)


@settings(
    max_examples=examples(60), deadline=None, suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large]
)
@given(logs(40), st.lists(COMMANDS, max_size=15))
def test_state_from_a_snapshot_matches_a_full_log_replay(before: list[Command], after: list[Command]) -> None:
    state = ClusterState()
    run(before, state)
    frozen = state.freeze()
    snapshot = encode_snapshot(frozen)
    restored = decode_snapshot(snapshot)
    for at, drawn in enumerate(after, start=len(before) + 1):
        command = on_present_state(drawn, state, at)
        assert apply(state, LogIndex(at), command) == apply(restored, LogIndex(at), command)
    assert encode_snapshot(restored) == encode_snapshot(state)
    assert encode_snapshot(frozen) == snapshot, "what was applied later shows in the frozen state"


@settings(
    max_examples=examples(60), deadline=None, suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large]
)
@given(logs(30))
def test_repeated_request_returns_its_first_result_and_changes_nothing(commands: list[Command]) -> None:
    state = ClusterState()
    sent, _ = run(commands, state)
    first = dict(state.requests)
    before = encode_snapshot(state)
    for at, command in enumerate(sent, start=len(sent) + 1):
        if isinstance(command, Change | AdmitNode) and command.request_id is not None:
            assert apply(state, LogIndex(at), command) == first[command.request_id]
    assert encode_snapshot(state) == before


@settings(
    max_examples=examples(100),
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.data_too_large],
    phases=[Phase.reuse, Phase.generate],  # shrinking would outlast the time limit, which hides the failure
)
@given(transfer_logs(60), st.booleans())
def test_transfers_keep_the_state_consistent_and_never_bar_a_new_owner(
    commands: list[Command], is_upgraded: bool
) -> None:
    """Schema 2 is frozen, so there the proposer holds back the pins that would undo a move."""
    state, drawn = ClusterState(), commands[len(COPYING) :]
    rest = [*TO_SCHEMA_3, *drawn] if is_upgraded else [one for one in drawn if not isinstance(one, PinImage)]
    commands = [*COPYING, *rest]
    sent, outcomes = run(commands, state)
    assert not outcomes[len(COPYING) - 1].error
    other = ClusterState()
    for at, command in enumerate(sent, start=1):
        outcome = apply(other, LogIndex(at), decode_command(encode_command(command)))
        if isinstance(command, SwitchOwner) and not outcome.error:
            move = other.volume_moves[command.move]
            for volume in move.volume_ids:
                nodes = owners(other.volumes[volume])
                assert move.target in nodes
                assert move.source not in nodes
                assert move.target not in barred_nodes(other, volume)
    assert encode_snapshot(other) == encode_snapshot(state) == encode_snapshot(decode_snapshot(encode_snapshot(state)))


def test_pinning_an_image_does_not_return_a_moved_volume_to_its_former_owner():
    state = ClusterState()
    pin = PinImage(at_ms=0, service="default/web", template="t", pin=ImagePin(digest="a"))
    _, outcomes = run([*SWITCHED, pin], state)
    assert [one.error for one in outcomes[-3:]] == ["", "", ""]
    assert [home.node for home in state.volumes["default/data"].homes] == [state.volume_moves["m"].target]


def test_pinning_an_image_does_not_give_a_relinked_volume_to_a_node_that_has_yet_to_clean_it_up():
    state = ClusterState()
    relink = ReserveVolumes(
        at_ms=0, reservations=(Reservation(volume="default/data", path="", nodes=(), engine_name="x"),)
    )
    pin = PinImage(at_ms=0, service="default/web", template="t", pin=ImagePin(digest="a"))
    _, outcomes = run([*SWITCHED, FinishMove(at_ms=0, move="m", is_proven=False), relink, pin], state)
    assert [one.error for one in outcomes[-3:]] == ["", "", ""]
    assert any(one.occupies_volume for one in state.leftovers.values())
    assert state.volumes["default/data"].homes == ()


@functools.cache
def draw_many() -> list[list[Command]]:
    """The same command sequences in every process."""
    found: list[list[Command]] = []

    @settings(
        max_examples=500, derandomize=True, database=None, deadline=None, phases=[Phase.generate],
        suppress_health_check=list(HealthCheck),
    )  # fmt: skip
    @given(logs(60))
    def collect(commands: list[Command]) -> None:
        found.append(commands)

    collect()
    return found


def is_accepted_somewhere(kind, states, indexes):
    """Try drawn commands on the final states. Any edit to the source changes the draws, so order is left to chance."""
    candidates = [one for commands in draw_many() for one in commands if type(one) is kind][:40]
    for (state, drawn), index in zip(itertools.product(states, candidates), indexes, strict=False):
        command = on_present_state(drawn, state, index)
        if getattr(command, "request_id", None) not in state.requests:
            outcome = apply(state, LogIndex(index), command)
            if not outcome.error:
                state.check_invariants()
                return True
    return False


def applied_to_scheduled_states() -> list[type]:
    """Apply the commands that need what only the scheduler creates, and return their kinds."""
    world = FailoverWorld.running()
    world.order(SwitchProject, project="shop", node=world.group.standbys[0])
    for version in "12":
        world.put(app("api", volume="", env={"VERSION": version}, deploy={"strategy": DeployStrategy.CANARY}))
        world.run()
    world.order(PromoteService, service="shop/api")
    source = VolumeSource(volume="shop/data", origin="shop/data", kind=SourceKind.BACKUP, at_ms=1)
    restored = RestoreWorld.running()
    for _ in range(2):
        restored.order(RestoreProject, project="shop", sources=(source,), release=1)
        assert not restored.report_work().error
        restored.order(CancelRestore, project="shop") if restored.restore.replaced else restored.report_work()
    restored.order(ForgetReplacedData, project="shop")
    restores = [RestoreProject, ReportRestore, CancelRestore, ForgetReplacedData]
    site = Site(3)
    assert not site.command(SwitchPrimary, service=database().id, node=site.standbys[0])
    assert not site.command(ResetReplication, service=database().id, node=site.standbys[0])
    previewed, entry = FailoverWorld.running(), PreviewEntry(project="pr", source="shop", expires_at_ms=1, sources=())
    assert not previewed.put(
        confined(msgspec.structs.replace(app(), project="pr"), PreviewRecord(source="shop")), copy=entry
    ).error
    assert not previewed.apply(ExpirePreview(at_ms=previewed.at_ms, project="pr", removal="r")).error
    assert not previewed.state.project_copies
    updated = UpdateWorld.running(app())
    updated.begin_update(app(env={"VERSION": "2"}))
    assert not updated.report_phase().error

    followed = with_pin(app(updates=UpdateSetting()), ImagePin(digest="sha256:old"))
    following = UpdateWorld.running(followed)
    project = followed.project
    tag = passed_check(following.state.followed[project], followed, ImagePin(digest="sha256:new"), 1, is_new=True)
    assert not following.apply(RecordTags(at_ms=1, project=project, tags={followed.id: tag})).error
    assert not following.apply(SkipImages(request_id="skip", at_ms=1, actor="ann", project=project)).error
    return [
        BeginUpdate,
        ReportUpdate,
        RecordTags,
        SkipImages,
        SwitchProject,
        PromoteService,
        SwitchPrimary,
        ResetReplication,
        ExpirePreview,
        *restores,
    ]


def applied_after_their_preconditions() -> list[type]:
    """Apply the commands whose preconditions a drawn log meets only by luck, and return their kinds."""
    scale = ScaleSpec(copies_min=1, copies_max=2, cpu_percent=70)
    world = FailoverWorld.running(app(volume="", scale=scale, routes=(RouteSpec(domain="www.z.test"),)))
    assert not world.apply(Autoscale(at_ms=1, service="shop/web", before=1, replicas=2, wanted=2, reason="cpu")).error

    node = world.nodes[0].id
    sealed = {"key_version": 1, "ciphertext": bytes(40)}
    world.order(PutDataKey, version=1, wrapped={node: b"w"})
    world.order(PutSecrets, entries=tuple(EncryptedEntry(secret=name, **sealed) for name in ("shop/key", "/url")))
    world.order(DeleteSecrets, secrets=("shop/key",))

    world.order(PutZone, zone="z.test", provider=DnsProvider.RFC2136, ttl_s=10, **sealed)
    world.order(AdoptDomain, pattern="www.z.test")

    world.order(PutChannel, channel="ops", secret="/url")
    firing = NotificationEntry(alert="crash-loop:shop/web", is_firing=True, severity=Severity.ERROR, since_ms=1)
    assert not world.apply(ClaimNotifications(at_ms=1, channel="ops", node=node, entries=(firing,))).error

    url = EncryptedEntry(secret="/url", expected=world.state.secrets["/url"].version, **sealed)
    world.order(ReencryptSecrets, entries=(url,))
    world.order(MoveSecret, entry=url)

    world.put(app(volume=""))
    world.order(RollbackProject, project="shop", release=2)
    return [Autoscale, DeleteSecrets, AdoptDomain, ClaimNotifications, ReencryptSecrets, MoveSecret, RollbackProject]


@pytest.mark.long
def test_every_command_kind_is_generated_and_applied() -> None:
    kinds = get_args(Command)
    drawn: Counter[type] = Counter()
    worked: Counter[type] = Counter()
    # Few drawn logs reach the latest schema by themselves.
    admitted = [msgspec.structs.replace(old, schema=SCHEMA) for old in TO_SCHEMA_3 if isinstance(old, AdmitNode)]
    upgrade = (*TO_SCHEMA_3, *admitted, RaiseSchema(request_id="latest", at_ms=1, actor="leader", to=SCHEMA))
    tried = [*([*COPYING, *upgrade, *one[-40:]] for one in draw_many()[:100]), *draw_many()]
    states = [ClusterState() for _ in tried]
    for commands, state in zip(tried, states, strict=True):
        sent, outcomes = run(commands, state)
        drawn.update(type(command) for command in sent)
        worked.update(type(command) for command, outcome in zip(sent, outcomes, strict=True) if not outcome.error)
    finished = [*SWITCHED, FinishMove(at_ms=0, move="m", is_proven=False)]  # too long a path to be drawn
    finished += [
        SetBackupRepository(request_id="r", at_ms=1, actor="ann", runner="n-1", settings=RepositorySettings(url="/r")),
        ClaimRepository(at_ms=2, runner="n-2", previous="n-1", since_ms=1),
        RecordRepositoryStatus(at_ms=2, runner="n-2", since_ms=1, status=RepositoryStatus()),
        RecordRestoreProgress(at_ms=2, runner="n-2", since_ms=1),
    ]
    sent, outcomes = run(finished, ClusterState())
    worked.update(applied_to_scheduled_states())
    worked.update(applied_after_their_preconditions())
    worked.update(type(command) for command, outcome in zip(sent, outcomes, strict=True) if not outcome.error)
    never = [kind.__name__ for kind in kinds if not drawn[kind]]
    assert not never, f"nobody draws {never}"
    indexes = itertools.count(1000)
    idle = [kind.__name__ for kind in kinds if not worked[kind] and not is_accepted_somewhere(kind, states, indexes)]
    assert len(idle) <= 3, f"these are always refused, so their effects are not tested: {idle}"


_PROGRAM = """
import hashlib, sys
from consensus.state.apply import apply
from consensus.state.cluster import ClusterState
from consensus.state.commands import decode_command
from consensus.state.snapshot import encode_snapshot
import msgspec
digest = hashlib.sha256()
for log in msgspec.msgpack.decode(sys.stdin.buffer.read(), type=list[list[bytes]]):
    state = ClusterState()
    for index, payload in enumerate(log, start=1):
        digest.update(repr(apply(state, index, decode_command(payload))).encode())
    digest.update(encode_snapshot(state))
print(digest.hexdigest())
"""


@pytest.mark.medium
def test_replicas_with_other_string_hashes_make_the_same_bytes() -> None:
    logs, here = [], hashlib.sha256()
    for commands in draw_many():
        state = ClusterState()
        sent, outcomes = run(commands, state)
        logs.append([encode_command(command) for command in sent])
        for outcome in outcomes:
            here.update(repr(outcome).encode())
        here.update(encode_snapshot(state))
    for seed in ("0", "1", "4242"):
        done = subprocess.run(
            [sys.executable, "-c", _PROGRAM],
            input=msgspec.msgpack.encode(logs),
            capture_output=True,
            check=True,
            cwd=ROOT,
            env={**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": str(ROOT)},
        )
        assert done.stdout.decode().strip() == here.hexdigest(), f"PYTHONHASHSEED={seed} gives another state"
