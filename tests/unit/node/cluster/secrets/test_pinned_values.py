"""A replica gets the values of its revision, whatever later deploys, rotations and rollbacks do."""

import random

import pytest
from msgspec.structs import replace

from consensus.state.commands import DeleteSecrets, DropDataKey, PutDataKey, PutServices, SpecEntry
from consensus.state.handlers.deploys.revisions import REVISIONS_KEPT
from consensus.state.queries.secrets.pins import allocation_pins
from consensus.state.records.services import container_key
from consensus.state.snapshot import decode_snapshot, encode_snapshot
from node.cluster.secrets import SecretControl, SecretValues
from node.cluster.secrets.key_rotation import KeyRotation
from node.cluster.secrets.peer_rpc import SecretRequest, SecretSharing
from node.services.request_to_command import outdated_secret_warnings, plan_services, rollback_command
from orca.model.access.roles_and_ca_states import Author
from orca.model.deploys.requests import ChangeAction, DeployRequest, RollbackRequest
from orca.model.replicas.allocation import DesiredStatus
from orca.model.services.views import RolloutState
from orca.model.spec.ingress import IngressSpec, TlsSpec
from orca.model.spec.job_derivation import ONE_OFF, job_of
from orca.model.spec.rollout import JobSpec
from tests.support.consensus.desired_state import make_spec, template
from tests.support.node.latest_schema import Upgraded

KEY, ANN = "default/key", Author(actor="ann")


def user(name="web", image="web:1", **fields):
    return make_spec(name, image, env={"KEY": "${secrets.key}"}, **fields)


class Site(Upgraded):
    """A cluster whose replicas crash if their secret is `bad`. It is its own vault, which only pads the values."""

    def __post_init__(self):
        super().__post_init__()
        self.order(PutDataKey, version=1, wrapped={"n-a": b"wrapped"})
        self.control = SecretControl(self, self, self, None)
        self.values = SecretValues(lambda: self.state, self, None)

    def seal(self, secret, value):
        version = max(self.state.data_keys)
        return version, bytes([version]) * 28 + value

    def open(self, secret, key_version, ciphertext):
        assert ciphertext[0] == key_version
        assert key_version in self.state.data_keys
        return ciphertext[28:]

    def value_of(self, one):
        return self.values.open_for(one.id, [pin.secret for pin in allocation_pins(self.state, one.id).values()])

    def is_bad(self, one):
        return super().is_bad(one) or b"bad" in self.value_of(one).values()

    def submit(self, *specs, key):
        entries = tuple(SpecEntry(spec=spec, template=template(spec)) for spec in specs)
        return self.apply(self.control.attach(PutServices(entries=entries, **self._stamp()), {KEY: key}))

    def ship(self, *specs, key):
        outcome = self.submit(*specs, key=key)
        assert not outcome.error, outcome.message
        self.settle()
        return {one.service: one.action for one in outcome.changes}

    async def set(self, value, secret=KEY):
        await self.control.set({secret: value}, request_id=self.fresh(), by=ANN)
        self.settle()

    def undo(self, name="web"):
        command = rollback_command(self.record(f"default/{name}"), RollbackRequest(), self.fresh(), ANN, self.at_ms)
        assert not self.apply(command).error
        self.settle()

    def replica(self, name="web"):
        running = [one for one in self.copies(f"default/{name}") if one.desired is DesiredStatus.RUNNING]
        (one,) = [one for one in running if not self.is_bad(one)]
        return one

    async def at_next_start(self, name="web"):
        one = self.replica(name)
        return (await self.values.of(one.id, self.state.spec_of(one)))["key"]

    def planned(self, *specs, key):
        versions = {KEY: self.control.stored_versions({KEY: key}).get(KEY)}
        plans = plan_services(self.state, DeployRequest(specs=specs), secrets=versions)
        return {one.service: [change.key for change in one.fields if change.key.startswith("secrets")] for one in plans}


@pytest.mark.parametrize("image", ["web:1", "web:2"])
@pytest.mark.parametrize("way_back", ["rollback", "automatic", "deploy"])
async def test_failed_deploy_leaves_the_old_replica_its_value_and_is_undone(way_back, image):
    site, deploy = Site.running(), {"auto_rollback": way_back == "automatic"}
    site.ship(user(deploy=deploy), key=b"one")
    old = site.replica().id
    site.ship(user(image=image, deploy=deploy), key=b"bad")
    assert (site.replica().id, await site.at_next_start()) == (old, b"one")
    if way_back == "rollback":
        site.undo()
    elif way_back == "deploy":
        site.ship(user(), key=b"one")
    assert [one.id for one in site.copies()] == [old]
    assert (site.record().rollout.state, site.control.value(KEY)) == (RolloutState.COMPLETED, b"one")
    assert site.ship(user(deploy=deploy), key=b"one") == {"default/web": ChangeAction.NOTHING}


async def test_rollback_brings_back_the_value_and_restart_and_scale_keep_it():
    site = Site.running()
    site.ship(user(), user("worker"), key=b"one")
    site.ship(user(), user("worker"), key=b"two")
    site.restart("default/web")
    site.settle()
    site.undo()
    site.restart("default/web")
    site.scale("default/web", 0)
    site.deploy(user(), job_of(user(), "web-run-abc123", {ONE_OFF: "web"}))
    assert [await site.at_next_start(name) for name in ("web", "web-run-abc123", "worker")] == [b"one", b"one", b"two"]
    assert site.planned(user(), key=b"two") == {"default/web": ["secrets.key"]}
    site.ship(user(), key=b"two")
    assert await site.at_next_start() == b"two"


async def test_stop_during_a_rotation_keeps_the_value_that_worked():
    site = Site.running()
    site.ship(user(), key=b"one")
    pins = site.record().current.secrets
    await site.control.set({KEY: b"bad"}, request_id=site.fresh(), by=ANN)
    site.stop("default/web")
    site.settle()
    assert site.record().rollout.state is RolloutState.COMPLETED
    assert site.record().revisions[0].secrets == pins


async def test_stop_after_a_failed_rotation_stops_the_old_replica_too():
    site = Site.running()
    site.ship(user(), key=b"one")
    await site.set(b"bad")
    site.stop("default/web")
    site.settle()
    assert (site.record().rollout.state, list(site.copies())) == (RolloutState.COMPLETED, [])


async def test_earlier_spec_with_another_value_does_not_adopt_the_old_replica():
    site = Site.running()
    site.ship(user(), key=b"one")
    old = site.replica().id
    site.ship(user(image="web:2"), key=b"bad")
    site.ship(user(), key=b"two")
    assert site.replica().id != old


async def test_shared_secret_is_planned_and_rolled_out_for_every_user():
    site = Site.running()
    site.ship(user(), user("worker"), user("idle"), key=b"one")
    site.stop("default/idle")
    assert site.planned(user(), key=b"two") == {"default/web": ["secrets.key"], "default/worker": ["secrets.key"]}
    assert list(site.ship(user(), key=b"two")) == ["default/web", "default/worker"]
    assert site.record("default/idle").is_stopped
    site.start("default/idle")
    site.settle()
    assert [await site.at_next_start(name) for name in ("web", "worker", "idle")] == [b"two"] * 3


async def test_rotation_outlasts_a_rollback_and_deletes_the_old_value():
    site = Site.running()
    site.ship(user(), key=b"leaked")
    site.ship(user(image="web:2"), key=b"leaked")
    await site.set(b"new")
    site.undo()
    assert (site.record().spec, await site.at_next_start()) == (user(), b"new")
    assert not site.state.secret_versions


async def test_mistyped_rotation_is_rolled_back_with_a_warning():
    site = Site.running()
    await site.set(b"one")
    site.deploy(user())
    await site.set(b"bad")
    assert await site.at_next_start() == b"one"
    site.undo()
    assert (site.record().rollout.state, await site.at_next_start()) == (RolloutState.COMPLETED, b"one")
    assert outdated_secret_warnings(site.state, "default/web")


async def test_rotation_during_a_failed_deploy_is_applied_by_setting_it_again():
    site = Site.running()
    site.bad_images.add("web:2")
    site.ship(user(), key=b"one")
    site.ship(user(image="web:2"), key=b"one")
    await site.set(b"two")
    site.undo()
    assert site.record().spec == user()
    await site.set(b"two")
    assert await site.at_next_start() == b"two"


async def test_project_secret_that_hides_a_cluster_secret_does_not_reach_the_old_revision():
    site = Site.running()
    await site.set(b"shared", "/key")
    site.deploy(user())
    site.ship(user(), key=b"bad")
    assert await site.at_next_start() == b"shared"


async def test_pre_deploy_job_gets_the_new_value_and_protects_the_service():
    site = Site.running()
    spec = user(deploy={"before": JobSpec(command=("migrate",))})
    site.ship(spec, key=b"one")
    assert not site.submit(spec, key=b"two").error
    site.think_all()
    assert site.submit(spec, key=b"three").error == "conflict"
    site.settle()
    assert (await site.at_next_start("web-before"), site.control.value(KEY)) == (b"two", b"two")


async def test_pre_deploy_job_that_was_not_placed_gets_the_value_of_a_later_deploy():
    site = Site.running()
    spec = user(deploy={"before": JobSpec(command=("migrate",))})
    site.ship(spec, key=b"one")
    assert not site.submit(spec, key=b"two").error
    site.ship(spec, key=b"three")
    assert [await site.at_next_start(name) for name in ("web-before", "web")] == [b"three", b"three"]


def test_rollback_restores_a_secret_of_the_ingress_without_replacing_replicas():
    site, spec = Site.running(), make_spec(ingress=IngressSpec(tls=TlsSpec(certificate="key", key="key")))
    site.ship(spec, key=b"one")
    old = site.replica().id
    site.ship(spec, key=b"two")
    assert site.control.value(KEY) == b"two"
    site.undo()
    assert (site.control.value(KEY), site.replica().id) == (b"one", old)


def test_rejected_deploy_changes_no_secret():
    site = Site.running()
    site.ship(user(), key=b"one")
    before = site.image()
    assert site.submit(replace(user(), replicas=-1), key=b"two").error
    assert site.image() == before


async def test_secret_is_removed_with_all_versions_once_no_replica_needs_it():
    site = Site.running()
    site.bad_images.add("web:2")
    site.ship(user(), key=b"one")
    site.ship(user(), key=b"two")
    site.deploy(make_spec(image="web:2"))
    assert site.apply(DeleteSecrets(secrets=(KEY,), **site._stamp())).error == "conflict"
    site.deploy(make_spec(image="web:3"))
    site.order(DeleteSecrets, secrets=(KEY,))
    assert not site.state.secret_versions
    assert "orca secrets set" in site.roll_back("default/web", 1).message


def test_versions_go_with_their_revisions():
    site = Site.running()
    for number in range(REVISIONS_KEPT + 5):
        site.ship(user(), key=b"%d" % number)
    assert len(site.state.secret_versions) == REVISIONS_KEPT - 1
    assert decode_snapshot(encode_snapshot(site.state)) == site.state
    site.remove("default/web")
    site.settle()
    assert not site.state.secret_versions


async def test_key_rotation_reencrypts_earlier_versions_and_a_worker_gets_the_pinned_one():
    site = Site.running()
    site.ship(user(), key=b"one")
    site.ship(user(), key=b"bad")
    site.order(PutDataKey, version=2, wrapped={"n-a": b"wrapped"})
    assert site.apply(DropDataKey(version=1, **site._stamp())).error == "conflict"
    assert await KeyRotation(site, site, site, site)._move_to(2, ANN) == 1
    assert list(site.state.data_keys) == [2]
    sharing, one = SecretSharing(lambda: site.state, None, members=tuple, values=lambda: site.values), site.replica()
    assert sharing._open(one.node, SecretRequest(allocation=one.id, secrets=(KEY,))) == {KEY: b"one"}
    assert set(site.values.readable_by("default/web")) == {"one", "bad"}


async def test_upgrade_replaces_no_replica_and_protects_older_revisions():
    site = Site.running(schema=2)
    await site.set(b"one")
    site.deploy(user())
    old = site.replica().id
    assert not site.record().current.secrets
    site.upgrade()
    assert site.planned(user(), key=b"one") == {"default/web": []}
    assert site.ship(user(), key=b"one") == {"default/web": ChangeAction.NOTHING}
    site.ship(user(), key=b"bad")
    assert (site.replica().id, await site.at_next_start()) == (old, b"one")
    site.undo()
    assert [one.id for one in site.copies()] == [old]


def test_failed_deploy_that_is_repeated_with_another_value_gets_a_new_container():
    site = Site.running()
    site.ship(user(image="web:2"), key=b"bad")
    (failed,) = (replica for replica in site.copies() if site.value_of(replica) == {KEY: b"bad"})

    site.ship(user(image="web:2"), key=b"two")

    assert site.value_of(site.replica()) == {KEY: b"two"}
    assert site.replica().id != failed.id
    assert container_key(site.replica().template) != container_key(failed.template)


@pytest.mark.medium
@pytest.mark.parametrize("seed", range(20))
async def test_replica_keeps_the_value_it_started_with_through_random_changes(seed):
    site, rng, started = Site.running(), random.Random(seed), {}
    site.ship(user(), user("worker"), key=b"one")
    for _ in range(30):
        name, value = rng.choice(["web", "worker"]), rng.choice([b"one", b"two", b"bad"])
        spec = user(name, rng.choice(["web:1", "web:2"]), deploy={"auto_rollback": rng.random() < 0.3})
        match rng.randrange(8):
            case 0 | 1 | 2:
                assert not site.submit(spec, key=value).error
                assert site.open(KEY, 1, site.state.secrets[KEY].ciphertext) == value
            case 3:
                await site.control.set({KEY: value}, request_id=site.fresh(), by=ANN)
            case 4:
                site.put(spec)
            case 5:
                site.roll_back(spec.id, rng.randrange(1, 10))
            case _:
                rng.choice([site.restart, site.restart_in_place, site.stop, site.start, site.remove])(spec.id)
        rng.choice([site.settle, site.think_all])()
        for one in site.state.allocations.values():
            if one.desired is DesiredStatus.RUNNING:
                assert started.setdefault(one.id, site.value_of(one)) == site.value_of(one)
