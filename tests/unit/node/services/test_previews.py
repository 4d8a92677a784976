"""A copy of a project gets its data and nothing else of it, keeps its restrictions, and deletes only its own."""

from types import SimpleNamespace

import pytest
import trio
from msgspec.structs import replace

from consensus.state.commands import AdmitNode, ConfirmVolume, PutDataKey, PutSecrets, StartService
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.credentials import EncryptedEntry
from consensus.state.commands.previews import ExpirePreview, PreviewEntry
from consensus.state.commands.restores import ReportRestore
from consensus.state.commands.services_and_plans import RemoveServices
from consensus.state.commands.volume_transfers import RemoveVolume
from consensus.state.queries.previews.specs import confined, own_domain
from consensus.state.records.previews import PreviewRecord
from node.app_data.backups.coverage import coverage
from node.core.tasks.wakeup import Wakeup
from node.services.cron.schedule_policy import scheduled
from node.services.previews.controller import PATIENCE_S, PreviewController
from node.services.previews.data import with_data
from node.services.previews.preparation import prepare_deploy
from node.services.previews.status import preview_views
from orca.cli.output.previews import preview_line
from orca.errors import OrcaError
from orca.model.deploys.requests import DeployRequest
from orca.model.failover.settings import FailoverSpec
from orca.model.previews import Allowance, CopyRequest
from orca.model.replicas.allocation import DesiredStatus, Phase
from orca.model.restores.views import RestorePhase, RestorePlan, SourceKind, VolumeSource
from orca.model.spec.connectivity import is_isolated, network_id, options_of
from orca.model.spec.job_derivation import ONE_OFF, job_of
from orca.model.spec.rollout import DeploySpec, JobSpec
from orca.model.spec.service import MountKind, MountSpec, RouteSpec, ScheduleSpec, WasmModule
from orca.specs.project_validation import check_services
from orca.specs.text_loader import load_text
from tests.support.consensus.scheduler.failover_world import app
from tests.support.host_clock import HOUR, YEAR, Host
from tests.support.node.restores import RestoreWorld

HISTORY = FailoverSpec(standbys=0)
WEB = app(failover=HISTORY, routes=(RouteSpec(domain="shop.example", port=80),))
NEW = {"source": "shop", "expires_s": 60}
SHARING = """
name: pr
services:
  web:
    image: web
    ports: ["80:80", "127.0.0.1:8080:80"]
    networks: {edge: {aliases: [app]}, back: {ipv4_address: 10.9.0.5}}
    volumes: ["nfs:/nfs", "old:/old", "/var/run/docker.sock:/var/run/docker.sock", "/srv/up:/up", "/srv/keys:/keys:ro"]
    dns: 1.1.1.1
    logging: {driver: syslog}
    x-orca: {domain: shop.example, ingress: {tcp: ["25:80"], tls: acme}, backup: {before: sync}}
  agent: {image: agent, network_mode: host, privileged: true, pid: host, devices: [/dev/sda]}
  db: {image: postgres, volumes: ["old:/var/lib/postgresql/data:ro"], x-orca: {preempt: true}}
networks: {edge: {external: true}, back: {ipam: {config: [{subnet: 10.9.0.0/24}]}}}
volumes: {nfs: {driver_opts: {type: nfs, device: ":/x"}}, old: {external: true, name: shop_old}}
"""


class World(RestoreWorld):
    async def _ask_owner(self, node, query):
        return await super()._ask_owner(node, replace(query, at_ms=query.at_ms or self.at_ms))

    async def deploy(self, *specs, project="pr", remote=None, **copy):
        """Deploy as a node does, and return the warnings."""
        specs = tuple(replace(spec, project=project) for spec in specs or (WEB,))
        prepared = prepare_deploy(
            self.state, DeployRequest(specs=specs, copy=CopyRequest(**copy) if copy else None), self.at_ms
        )
        request, entry, warnings = await with_data(self.operations.sources, prepared, remote)
        outcome = self.put(*request.specs, copy=entry)
        assert not outcome.error, outcome.message
        self.run()
        return "\n".join(warnings)

    def finish(self, failure=""):
        restore = self.state.restores["pr"]
        keys = tuple(source.key for source in restore.pending)
        fields = {"restore": restore.id, "phase": restore.phase, "finished": keys, "failure": failure}
        assert not self.apply(ReportRestore(at_ms=self.at_ms, project="pr", **fields)).error
        self.run()

    def expire(self):
        outcome = self.apply(ExpirePreview(at_ms=self.at_ms, project="pr", removal=self.fresh().replace("-", "")))
        self.run()
        return outcome

    def set_secret(self, name):
        if not self.state.data_keys:
            self.order(PutDataKey, version=1, wrapped={self.nodes[0].id: b"key"})
        self.order(PutSecrets, entries=(EncryptedEntry(secret=name, key_version=1, ciphertext=b"x" * 40),))

    def stop_replicas(self):
        for one in self.state.allocations.values():
            if one.desired is DesiredStatus.STOPPED:
                self.report(one.id, Phase.STOPPED)
        self.run()

    def placed_in(self, project):
        return {
            one.service: one.node for one in self.state.allocations.values() if one.service.startswith(f"{project}/")
        }


async def with_copy(**copy):
    world = World.running(WEB)
    await world.deploy(**NEW | copy)
    world.finish()
    return world


async def test_copy_waits_for_its_data_on_the_node_of_the_snapshot():
    world = World.running(WEB)
    await world.deploy(**NEW)
    (source,) = world.state.restores["pr"].sources
    assert (source.volume, source.origin, source.kind) == ("pr/data", "shop/data", SourceKind.SNAPSHOT)
    assert (world.state.failover["pr"].members, world.placed_in("pr")) == ((world.group.owner,), {})
    world.finish()
    assert world.placed_in("pr") == {"pr/web": world.group.owner}
    (view,) = preview_views(world.state, ["pr", "shop"])
    assert preview_line(view, view.expires_at_ms - 60_000) == (
        "pr: preview of shop; at pr.shop.example; no outgoing connections, no schedules, no backups; expires in 1m"
    )


def test_copy_shares_nothing_with_the_host_or_other_projects():
    world = World.running(WEB)
    specs = load_text(SHARING, filename="compose.yaml").specs
    prepared = prepare_deploy(world.state, DeployRequest(specs=specs, copy=CopyRequest(source="shop")), 0)
    web, agent, database = prepared.request.specs
    assert check_services(prepared.request.specs) == ()
    assert all(map(is_isolated, prepared.request.specs))
    assert {network_id(web, name) for name in web.networks} == {"pr_edge", "pr_back"}
    assert [(one.target, one.kind) for one in web.mounts] == [
        (one, MountKind.VOLUME) for one in ("/nfs", "/old", "/up")
    ]
    assert not any(one.options and (one.options.engine_name or one.options.driver_options) for one in web.mounts)
    assert ([one.host_port for one in web.ports], web.ingress.tcp, web.backup) == ([None], (), None)
    assert (options_of(web).dns, options_of(web).log_driver) == ((), "")
    assert (agent.source.privileged, agent.source.options, database.preempts) == (False, None, False)
    assert all(words in " ".join(prepared.warnings) for words in ("docker.sock", "/srv/keys", "port 25", "mode host"))
    copy = PreviewRecord(source="shop", pool_node="n")
    assert [confined(spec, copy) for spec in prepared.request.specs] == [web, agent, database]


def test_wasm_module_has_its_hosts_only_if_outgoing_connections_are_allowed():
    spec = replace(WEB, source=WasmModule(module="sha256:0", allowed_hosts=("smtp.example",)))
    for allows, hosts in (((), ()), ((Allowance.OUTGOING,), ("smtp.example",))):
        assert confined(spec, PreviewRecord(source="shop", allows=allows)).source.allowed_hosts == hosts


@pytest.mark.parametrize(
    ("domain", "own"),
    [
        ("shop.example", "pr.shop.example"),
        ("shop.pr", "pr.shop.pr"),
        ("*.shop.example", "*.pr.shop.example"),
        ("api-pr.preview.example", "api-pr.preview.example"),
        (None, "pr.localhost"),
        ("10.0.0.5", "pr.localhost"),
    ],
)
def test_copy_has_a_domain_of_its_own(domain, own):
    assert own_domain("pr", domain) == own_domain("pr", own) == own


@pytest.mark.parametrize(("served", "project"), [("*.shop.example", "pr"), ("www.shop.example", "www")])
async def test_copy_never_takes_a_name_that_another_project_serves(served, project):
    world = World.running(replace(WEB, routes=(RouteSpec(domain=served, path="/a", port=80),)))
    with pytest.raises(OrcaError, match="overlaps"):
        await world.deploy(replace(WEB, routes=(RouteSpec(domain=f"{project}.shop.example"),)), project=project, **NEW)


async def test_bind_becomes_a_volume_with_the_sources_data_from_any_checkout():
    def binding(path):
        return app(failover=HISTORY, mounts=(MountSpec(target="/data", kind=MountKind.BIND, source=path),))

    world = World.running(binding("/srv/shop/data"))
    (origin,) = world.group.volume_ids
    await world.deploy(binding("/ci/1/data"), **NEW)
    assert [source.origin for source in world.state.restores["pr"].sources] == [origin]
    world.finish()
    await world.deploy(binding("/ci/2/data"))
    assert [(one.kind, f"shop/{one.source}") for one in world.state.services["pr/web"].spec.mounts] == [
        (MountKind.VOLUME, origin)
    ]


async def test_later_deploys_and_runs_stay_confined():
    world = await with_copy()
    run = replace(job_of(app(volume=""), "web-run-123456", {ONE_OFF: "web"}), project="pr")
    await world.deploy(WEB, run, app("mail", volume="", schedule=ScheduleSpec(cron="* * * * *")))
    assert [is_isolated(one.spec) for one in world.state.services.values()] == [False, True, True, True]
    assert scheduled(world.state) == []
    assert "not confined" in world.put(replace(WEB, project="pr", routes=())).message
    await world.deploy(allows=(Allowance.SCHEDULES, Allowance.OUTGOING))
    assert [one.id for one in scheduled(world.state)] == ["pr/mail"]
    assert not is_isolated(world.state.services["pr/web"].spec)


async def test_copy_is_backed_up_only_on_request():
    world = await with_copy()
    for name in ("pr/data", "shop/data"):
        world.apply(ConfirmVolume(at_ms=world.at_ms, volume=name, node=world.group.owner, fingerprint="inode=2"))
    assert ([one.volume for one in coverage(world.state)[0]], coverage(world.state)[1]) == (["shop/data"], {})
    await world.deploy(allows=(Allowance.BACKUPS,))
    assert [one.volume for one in coverage(world.state)[0]] == ["pr/data", "shop/data"]


async def test_repeated_deploy_keeps_the_data_and_says_so():
    world = await with_copy()
    restore = world.state.restores["pr"]
    assert "keeps the data" in await world.deploy(**NEW)
    assert world.state.restores["pr"] == restore


@pytest.mark.parametrize(
    ("project", "copy", "words"),
    [
        ("shop", {"source": "pr"}, "is not a preview"),
        ("shop", {"source": "shop"}, "name of its own"),
        ("shop", {"expires_s": 1}, "is not a preview"),
        ("pr", {"source": "shop", "at_ms": 5}, "already has other data"),
        ("pr", {"source": "other"}, "already has other data"),
        ("new", {"source": "typo"}, "no project"),
        ("new", {"at_ms": 5}, "needs --data-from"),
        ("new", {"source": "shop", "at_ms": 2**50}, "yet to come"),
    ],
)
async def test_request_that_could_replace_or_expire_other_data_is_rejected(project, copy, words):
    world = await with_copy()
    revision = world.state.revision
    with pytest.raises(OrcaError, match=words):
        await world.deploy(project=project, **copy)
    assert world.state.revision == revision


async def test_copy_does_not_erase_the_history_of_a_removed_project_of_its_name():
    world = World.running(WEB)
    world.put(replace(WEB, project="pr", routes=()))
    world.run()
    world.order(RemoveServices, project="pr")
    world.stop_replicas()
    await world.remove_volume("pr/data")
    with pytest.raises(OrcaError, match="history of an earlier project pr is still kept"):
        await world.deploy(**NEW)
    assert world.state.failover["pr"].deletion is not None


async def test_project_that_appears_during_the_deploy_is_not_overwritten():
    world = World.running(WEB)
    request = DeployRequest(specs=(replace(WEB, project="pr"),), copy=CopyRequest(source="shop"))
    request, entry, _ = await with_data(world.operations.sources, prepare_deploy(world.state, request, 0), None)
    world.put(replace(WEB, project="pr", routes=()))
    assert "is not a preview" in world.put(*request.specs, copy=entry).message


async def test_source_without_history_or_repository_is_told_what_to_add():
    world = World.running(replace(WEB, failover=None))
    with pytest.raises(OrcaError, match="neither a snapshot nor a backup") as raised:
        await world.deploy(**NEW)
    assert all(words in raised.value.hint for words in ("history: true", "backup repository"))


async def test_repository_on_another_node_gives_the_data_of_a_plain_copy():
    async def remote(project, request):
        source = VolumeSource(volume="shop/data", origin="shop/data", kind=SourceKind.BACKUP, at_ms=7, part="p")
        return RestorePlan(project=project, at_ms=request.at_ms, sources=(source,))

    world = World.running(replace(WEB, failover=None))
    await world.deploy(remote=remote, **NEW)
    assert (world.state.project_copies["pr"].data, world.state.failover) == ({"pr/data": 7}, {})


async def test_failed_copy_never_starts_and_is_retried_with_its_migration():
    spec = replace(WEB, deploy=DeploySpec(before=JobSpec(command=("migrate",))))
    world = World.running(WEB)
    await world.deploy(spec, **NEW)
    world.finish("no space")
    world.order(StartService, service="pr/web")
    world.run()
    assert (world.placed_in("pr"), preview_views(world.state, ["pr"])[0].failure) == ({}, "no space")
    with pytest.raises(OrcaError, match="did not get its data"):
        await world.deploy(spec)
    await world.deploy(spec, **NEW)
    world.finish()
    assert list(world.placed_in("pr")) == ["pr/web-before"]


async def run_keeper(world, seconds):
    with trio.move_on_after(seconds):
        await PreviewController(world.proposer, world, world.situation, lambda: True).run(Wakeup())


async def test_copy_that_cannot_get_its_pool_fails_with_the_reason(autojump_clock):
    world = World.running(WEB)
    await world.deploy(replace(WEB, placement=replace(WEB.placement, node="c")), **NEW)
    await run_keeper(world, PATIENCE_S + 5)
    restore = world.state.restores["pr"]
    assert (restore.phase, "the snapshot is on a, which" in restore.failure) == (RestorePhase.FAILED, True)


async def test_only_a_preview_is_deleted_with_its_data(autojump_clock):
    world = await with_copy()
    removal = RemoveServices(request_id="source", at_ms=world.at_ms, actor="ann", project="shop", deletes_preview=True)
    assert world.apply(removal).error == "conflict"

    world.order(RemoveServices, project="pr", deletes_preview=True)
    world.run()
    world.stop_replicas()
    await run_keeper(world, 1.5)
    assert "pr" not in world.state.project_copies
    assert (list(world.state.services), list(world.state.volumes)) == (["shop/web"], ["shop/data"])


async def test_expiry_deletes_only_what_the_copy_created(autojump_clock):
    world = World.running(WEB)
    for node in world.nodes:
        world.apply(AdmitNode(node=node.id, name=node.name, at_ms=world.at_ms, schema=SCHEMA))
    world.state.schema = SCHEMA
    world.set_secret("shop/key")
    world.set_secret("pr/earlier")
    before = (dict(world.state.services), dict(world.state.volumes), dict(world.state.failover))
    cache = MountSpec(target="/cache", source="cache", is_data=False)
    await world.deploy(replace(WEB, mounts=(*WEB.mounts, cache)), **NEW)
    world.finish()
    world.set_secret("pr/later")
    assert world.expire().error
    world.at_ms += 60_000
    await run_keeper(world, 1.5)
    assert "pr/data" in world.state.volumes, "its replica is still stopping"
    with pytest.raises(OrcaError, match="being deleted"):
        await world.deploy(**NEW)
    world.stop_replicas()
    await run_keeper(world, 1.5)
    world.run()
    assert (world.state.services, world.state.volumes, world.state.failover) == before
    assert (world.state.project_copies, sorted(world.state.secrets)) == ({}, ["pr/earlier", "shop/key"])
    assert {one.volume.id for one in world.state.leftovers.values()} == {"pr/data", "pr/cache"}
    assert list(world.state.expired_copies) == ["pr"]


@pytest.mark.parametrize("hours", [23, 25])
async def test_clock_that_jumps_ahead_expires_nothing_for_a_day(autojump_clock, hours):
    world = await with_copy()
    await world.deploy(expires_s=3 * 86_400)
    host = Host(world.at_ms)
    host.run(hours * HOUR, YEAR)
    proposer = SimpleNamespace(state=world.state, commit=world.proposer.commit, clock=host.clock)
    with trio.move_on_after(5):
        await PreviewController(proposer, world, world.situation, lambda: True).run(Wakeup())
    assert world.state.project_copies["pr"].is_expired == (hours > 24)


async def test_redeploy_extends_the_copy():
    world = await with_copy()
    world.at_ms += 60_000
    await world.deploy(expires_s=3600)
    assert (bool(world.expire().error), list(world.placed_in("pr"))) == (True, ["pr/web"])


async def test_budget_lasts_until_a_deploy_sets_another():
    world = await with_copy()
    world.state.schema = SCHEMA
    for node, record in world.state.nodes.items():
        world.state.nodes[node] = replace(record, schema=SCHEMA)
    await world.deploy(budget_bytes=2**30)
    await world.deploy(expires_s=3600)
    assert world.state.project_copies["pr"].budget_bytes == 2**30
    await world.deploy(budget_bytes=2**29)
    assert world.state.project_copies["pr"].budget_bytes == 2**29


async def test_restrictions_last_as_long_as_the_data():
    world = await with_copy()
    world.order(RemoveServices, project="pr")
    world.stop_replicas()
    assert list(world.state.project_copies) == ["pr"]
    world.order(RemoveVolume, volume="pr/data", removal="r", nodes=())
    assert world.state.project_copies == {}


@pytest.mark.parametrize(
    ("source", "read_only", "is_kept"),
    [
        ("/srv/keys", True, True),
        ("/etc/localtime", False, True),
        ("/run/secrets/key", True, True),
        ("/srv/cache", False, False),
        ("/var/run/docker.sock", True, False),
        ("/run/mysqld", True, False),
        ("/proc", True, False),
        ("/", True, False),
    ],
)
def test_only_a_rehearsal_reads_the_files_of_the_host(source, read_only, is_kept):
    spec = replace(WEB, mounts=(MountSpec(kind=MountKind.BIND, source=source, target="/x", read_only=read_only),))
    assert not confined(spec, PreviewRecord(source="shop", is_rehearsal=True)).mounts

    rehearsal = PreviewRecord(source="shop", is_rehearsal=True, keeps_binds=True)
    spec = confined(spec, rehearsal)
    assert [(mount.read_only, mount.is_data) for mount in spec.mounts] == [(True, False)] * is_kept
    assert confined(spec, rehearsal) == spec


def test_preview_cannot_put_its_data_into_a_volume_of_production():
    world = World.running(WEB)
    spec = confined(replace(WEB, project="pr", routes=()), PreviewRecord(source="shop"))
    source = VolumeSource(volume="shop/data", origin="shop/data", kind=SourceKind.BACKUP, at_ms=1, part="p")
    outcome = world.put(spec, copy=PreviewEntry(project="pr", source="shop", sources=(source,)))
    assert (outcome.error, world.state.restores) == ("invalid_request", {})

    own = replace(source, volume="pr/data")
    assert not world.put(spec, copy=PreviewEntry(project="pr", source="shop", sources=(own,))).error
