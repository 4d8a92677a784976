"""Print a Raft log with snapshots along the way: `PYTHONPATH=CHECKOUT python -P tests/recorded/state_log.py`.

The log comes from the release's own scheduler and planners. It has releases, a switchover, a backup repository,
restores from a snapshot and from WAL, a preview, encrypted credentials, updates of a followed tag, single sign-on,
stored variables, a project directory, a poll, remembered options and files, a restart, a daily summary, a takeover and
a witness.
"""

import sys
from types import SimpleNamespace

import msgspec
import trio
from msgspec.structs import replace

from consensus.state.commands import (
    AdmitNode,
    CreateApiToken,
    CreateJoinToken,
    CreateWebhook,
    PutServices,
    RemoveNode,
    SettleWebhook,
    SpecEntry,
    encode_command,
)
from consensus.state.commands.backups import RecordRepositoryStatus, SetBackupRepository
from consensus.state.commands.base import SCHEMA
from consensus.state.commands.failover import RecordSetAside, SwitchProject
from consensus.state.commands.following import RecordTags, SkipImages
from consensus.state.commands.notifications import PutChannel
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData, RestoreProject
from consensus.state.commands.services_and_plans import RemoveServices, RestartService, RollbackProject, StopService
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptedRevision, EncryptRevisions
from consensus.state.commands.sso import PutSso, PutSsoRule, RevokeSsoUser, SignIn
from consensus.state.commands.volumes import Reservation, ReserveVolumes
from consensus.state.queries.services.succession import restarted_template
from consensus.state.records.backup_repository import ItemStatus, RepositorySettings, RepositoryStatus
from consensus.state.records.following import NewImage, TagRecord
from consensus.state.snapshot import encode_snapshot
from node.cluster.secrets.project_variables import VariableStore
from node.cluster.sso.identity import identity_of
from node.services.updates.policy import Action
from orca.model.access.api_token import SECRET_BYTES, SESSION_ID_PREFIX, make_api_token
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.access.sso import SsoRule, SsoSettings
from orca.model.failover.reports import SnapshotId
from orca.model.failover.settings import FailoverSpec, HistorySpec
from orca.model.images.pins import ImagePin
from orca.model.restores.views import SourceKind, VolumeSource
from orca.model.sources.variables import (
    Choices,
    Definition,
    HandScope,
    LineKind,
    ProjectVariables,
    RememberedFile,
    TrackedValue,
)
from orca.model.spec.ingress import IngressSpec
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import FILES_LABEL, MountKind, MountSpec, PortSpec, RouteSpec
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding
from orca.model.updates.progress import UpdatePhase
from orca.model.updates.setting import UpdateSetting
from orca.model.volumes.storage import volumes_of
from tests.recorded.recordings import Piece, meaning
from tests.support.consensus.desired_state import make_spec, template
from tests.support.consensus.scheduler.failover_world import app
from tests.support.consensus.scheduler.fake_world import make_node
from tests.support.node.update_world import UpdateWorld
from tests.unit.node.services.test_previews import World

FAILOVER = FailoverSpec(hold_timeout_s=20.0, history=HistorySpec(keep_s=7200.0, bytes_max=2**30))
SSO = SsoSettings(
    issuer="https://id.example", client_id="orca", dashboard_urls=("https://orca.example",), scopes=("groups",)
)
RULES = (
    SsoRule(principal="group:ops", role=ApiRole.ADMIN),
    SsoRule(principal="group:shop", role=ApiRole.DEPLOYER, projects=("shop",)),
    SsoRule(principal="email:support@example.com", role=ApiRole.VIEWER),
)
CLAIMS = {
    "admin": {"sub": "1", "email": "admin@example.com", "email_verified": True, "groups": ["ops", "staff"]},
    "deployer": {"sub": "2", "email": "dev@example.com", "preferred_username": "dev", "groups": ["shop"]},
    "viewer": {"sub": "3", "email": "support@example.com", "email_verified": True},
    "revoked": {"sub": "4", "email": "former@example.com", "email_verified": True, "groups": ["ops"]},
}
UPDATES = UpdateSetting(at="0 4 * * *", wait_s=3600.0, check=("/", "/login"), downtime_s=120.0)
BASELINE = Findings(
    pages={"shop.example/": PageFinding(status=200, location="/login")},
    databases={
        "shop.sqlite": DatabaseFinding(is_readable=True, filled_tables=("orders",), checksums={"orders": (7, 9)})
    },
)
DIRECTORY = "/var/lib/orca-projects/blog/uploads"
PLAIN_VAULT = SimpleNamespace(seal=lambda _secret, value: (1, value), open=lambda _secret, _version, value: value)
"""Encrypts nothing, so that a test can read what the release stored in a secret."""


class RecordingWorld(World, UpdateWorld):
    """Keeps every command, and the snapshots that are asked for, in the order of the log."""

    def __post_init__(self):
        self.pieces = []
        super().__post_init__()

    def apply(self, command):
        if not self.pieces:
            self.record_snapshot("founded")
        if isinstance(command, AdmitNode):  # the base class would fill that in, but only in its own copy
            command = replace(command, schema=SCHEMA)
        outcome = super().apply(command)
        assert not outcome.error, outcome.message
        name = f"{self.index} {type(command).__name__}"
        self.pieces.append(Piece(kind="command", name=name, data=encode_command(command).hex(), means=meaning(command)))
        return outcome

    def order_as(self, user, command, /, **fields):
        stamp = self._stamp() | {"actor": f"sso:{user}"}
        self.apply(command(**stamp, **fields))

    def record_snapshot(self, name):
        snapshot = encode_snapshot(self.state)
        self.pieces.append(Piece(kind="state", name=name, data=snapshot.hex(), means=meaning(self.state)))


def web(version):
    route = RouteSpec(domain="shop.example", port=80, rules=RouteRules(hold=("GET", "POST")))
    return app(failover=FAILOVER, env={"VERSION": version}, routes=(route,))


def release_and_switch_over(world):
    for version in ("2", "3"):
        world.at_ms += 60_000
        world.put(web(version))
        world.run()
    world.order(RollbackProject, project="shop", release=world.state.releases["shop"].number)
    world.run()

    world.order(SwitchProject, project="shop", node=world.group.synchronous[0])
    world.run()


def set_repository(world):
    world.order(SetBackupRepository, runner="n-a", settings=RepositorySettings(url="s3:s3.example/backups"))
    copy = ItemStatus(volume="shop/db", copy="1", at_ms=world.at_ms, method="postgres", omissions=("a tablespace",))
    status = RepositoryStatus(backup="b1", made_at_ms=world.at_ms, copies=(copy,))
    since_ms = world.state.known_backups.repository.since_ms
    world.apply(RecordRepositoryStatus(at_ms=world.at_ms, runner="n-a", since_ms=since_ms, status=status))


def begin_restore(world):
    in_pool = {"kind": SourceKind.SNAPSHOT, "group": world.group.id, "snapshot": SnapshotId(1, 4)}
    in_repository = {"kind": SourceKind.WAL, "part": "p1", "wal": "w1", "omissions": ("a tablespace",)}
    sources = (
        VolumeSource(volume="shop/data", origin="shop/data", at_ms=1_030_000, **in_pool),
        VolumeSource(volume="shop/db", origin="shop/db", at_ms=1_030_000, **in_repository),
    )
    world.order(RestoreProject, project="shop", sources=sources, release=world.state.releases["shop"].number)
    world.run()


def encrypt_credentials(world):
    world.set_secret("shop/token")
    world.apply(AddCredentialKey(at_ms=world.at_ms, version=1, ciphertext=b"k" * 60))
    current = world.record("shop/db").current
    spec = replace(current.spec, env={"PASSWORD": "\x001.ciphertext\x00"})
    new = EncryptedRevision(
        revision=current.revision, created_at_ms=current.at_ms, template=current.template, spec=spec
    )
    world.apply(EncryptRevisions(at_ms=world.at_ms, service="shop/db", revisions=(new,)))


def digest(number):
    return "sha256:" + str(number) * 64


def followed_web(number):
    """Return the service with `updates`, pinned to the image with that number."""
    spec = web("2")
    return replace(spec, source=replace(spec.source, digest=digest(number)), updates=UPDATES)


def find_new_image(world, number):
    pin = ImagePin(digest=digest(number))
    new = NewImage(pin=pin, seen_at_ms=world.at_ms, behind_since_ms=world.at_ms)
    running = world.record("shop/web").spec.source
    tag = TagRecord(image=running.image, running=running.digest, checked_at_ms=world.at_ms, latest=pin, new=new)
    world.apply(RecordTags(at_ms=world.at_ms, project="shop", tags={"shop/web": tag}))


def follow_tag(world):
    """Run image 1, skip image 2, undo the update to image 3, and update to image 4."""
    # An update needs all the project's data in the pool, so the database that is outside it has to go.
    world.put(followed_web(1), prune=("shop",))
    world.run()
    find_new_image(world, 2)
    world.order(SkipImages, project="shop")

    find_new_image(world, 3)
    world.begin_update(followed_web(3))
    while world.step().action is not Action.RECORD_BASELINE:
        world.take_step()
    world.report_phase(baseline=BASELINE)
    world.record_snapshot("rehearsing")
    world.go_to(UpdatePhase.APPLYING)
    world.record_snapshot("updating")
    world.report_phase(failure="/login responds with 500", is_release_at_fault=True)
    world.go_to(UpdatePhase.UNDONE)

    find_new_image(world, 4)
    world.begin_update(followed_web(4))
    world.go_to(UpdatePhase.DONE)


def token_fields(token_id):
    """Return the ID and hash of a token whose secret is all zeros."""
    return {"token": token_id, "secret_hash": make_api_token(token_id, bytes(SECRET_BYTES)).secret_hash}


def sign_in(world, account):
    """Open a session, and return the name that the release gives its user."""
    identity = identity_of(CLAIMS[account], {}, SSO.groups_claim)
    session = token_fields(f"{SESSION_ID_PREFIX}{world.index:08}")
    session["subject"] = identity.subject
    principals = tuple(identity.principals)
    world.order_as(identity.name, SignIn, issuer=SSO.issuer, user=identity.name, principals=principals, **session)
    return identity.name


def use_single_sign_on(world):
    world.order(PutSso, settings=SSO, key_version=1, ciphertext=b"s" * 40)
    for rule in RULES:
        world.order(PutSsoRule, rule=rule)
    users = {account: sign_in(world, account) for account in CLAIMS}
    sign_in(world, "admin")

    hook = {
        "project": "shop",
        "repository": "https://git.example/shop",
        "domain": "shop.example",
        "secret": "shop/token",
    }
    world.order_as(users["deployer"], CreateWebhook, webhook="deployer", branch="main", projects=("shop",), **hook)
    for account in ("admin", "revoked"):
        user = users[account]
        world.order_as(user, CreateWebhook, webhook=account, branch=account, **hook)
        world.order_as(user, CreateApiToken, name=f"ci-{account}", role=ApiRole.ADMIN, **token_fields(f"api{account}"))
        world.order_as(user, CreateJoinToken, expires_at_ms=world.at_ms + 3_600_000, **token_fields(f"join{account}"))
    world.order_as(users["admin"], RevokeSsoUser, user=users["revoked"])


def deploy_blog(world, password):
    """Deploy a project that has a directory, with the variables of its checkout."""
    mount = MountSpec(target="/uploads", kind=MountKind.BIND, source=DIRECTORY)
    spec = make_spec(project="blog", mounts=(mount,), env={"RELEASE": str(len(password))})
    (volume,) = volumes_of(spec)
    if volume.id not in world.state.volumes:
        reservation = Reservation(volume=volume.id, path=volume.path, nodes=("n-a",))
        world.apply(ReserveVolumes(at_ms=world.at_ms, reservations=(reservation,), seeds={volume.id: digest(5)}))

    lines = (
        Definition(name="PASSWORD", template=password),
        Definition(name="TITLE", kind=LineKind.COMMITTED),
        Definition(name="DEBUG", kind=LineKind.REMOVED),
    )
    variables = ProjectVariables(environment={"TAG": "2"}, files={".env": lines}, is_complete=True)
    command = PutServices(entries=(SpecEntry(spec=spec, template=template(spec)),), **world._stamp())
    world.apply(VariableStore(world.proposer, PLAIN_VAULT).attach(command, {"blog": variables}))
    world.run()


def poll_repository(world):
    """Deploy one commit by a poll, fail to deploy the next, and then lose the git host."""
    world.set_secret("blog/hook")
    hook = {"project": "blog", "repository": "https://git.example/sites", "domain": "", "secret": "blog/hook"}
    world.order(CreateWebhook, webhook="poll", branch="main", directory="blog", poll_s=300, **hook)
    world.order(SettleWebhook, webhook="poll", commit="a" * 40, fingerprint="f1")
    world.order(SettleWebhook, webhook="poll", commit="b" * 40, error="no image", warnings=("a key is ignored",))
    world.order(SettleWebhook, webhook="poll", commit="", error="the host does not respond")


def deploy_wiki(world):
    """Adopt a project with tracked files, from a checkout whose options and untracked files are remembered."""
    mount = MountSpec(target="/pages", kind=MountKind.BIND, source="/var/lib/orca-projects/wiki/pages")
    ingress = IngressSpec(unheld_calls=("db.example:5432",))
    labels = {f"{FILES_LABEL}/pages": digest(6)}
    ports = (PortSpec(port=80, host_port=8080),)
    spec = make_spec(project="wiki", mounts=(mount,), labels=labels, ports=ports, ingress=ingress)
    (volume,) = volumes_of(spec)
    reservation = Reservation(volume=volume.id, path=volume.path, nodes=("n-a",))
    world.apply(ReserveVolumes(at_ms=world.at_ms, reservations=(reservation,), open_ports={spec.id: (8080,)}))

    lines = (Definition(name="KEY", template="sent"), Definition(name="KEY", template="set", by_hand=HandScope.PROJECT))
    variables = ProjectVariables(
        files={"prod.env": lines},
        variable_files=("prod.env",),
        is_complete=True,
        contents={"tls.key": RememberedFile(content=b"private", mode=0o600, owner=(70, 70), is_ignored=True)},
        choices=Choices(files=("compose.yaml", "prod.yaml"), directory="deploy", profiles=("jobs",), replaced_name="w"),
        tracked={"app.env": {"TITLE": TrackedValue(deployed="d1", committed="d2", editor="laptop")}},
        senders={"tls.key": ("laptop",)},
        first_checkout="laptop",
    )
    command = PutServices(entries=(SpecEntry(spec=spec, template=template(spec)),), **world._stamp())
    world.apply(VariableStore(world.proposer, PLAIN_VAULT).attach(command, {"wiki": variables}))
    world.run()


def restart_and_stop(world, service):
    """Leave a service stopped, with the node that has its container's own files on record."""
    restarted = restarted_template(world.state, world.record(service).current.template, "r1")
    world.order(RestartService, service=service, template=restarted)
    world.run()
    world.order(StopService, service=service)
    world.run()


def ask_for_daily_summary(world):
    world.set_secret("wiki/channel")
    world.order(PutChannel, channel="ops", secret="wiki/channel", daily_at="08:00", time_zone="Europe/Berlin")


def lose_owner(world):
    former = world.group.owner
    world.lose(world.state.nodes[former].name)
    world.run(30)
    data_at_ms = world.group.takeover.data_at_ms
    aside = {"transfer": "aside1", "volume": world.group.volumes[0], "place": "set-aside/aside1"}
    world.apply(RecordSetAside(at_ms=world.at_ms, node=former, lost_span=(data_at_ms, data_at_ms + 9000), **aside))


def rely_on_witness(world):
    """Replace the lost server with a witness, and then lose the only standby."""
    (lost,) = world.departed
    world.order(RemoveNode, node=lost, reason="replaced by a witness")
    witness = make_node("w")
    world.nodes = (*world.nodes, witness)
    world.apply(AdmitNode(node=witness.id, name=witness.name, at_ms=world.at_ms, schema=SCHEMA))
    world.set_witness(witness.name)
    world.run()

    (standby,) = world.group.standbys
    world.lose(world.state.nodes[standby].name)
    world.run(30)


async def record():
    world = RecordingWorld.running(web("1"), app("db", "db", failover=None, env={"PASSWORD": "example"}))
    release_and_switch_over(world)
    set_repository(world)
    encrypt_credentials(world)

    begin_restore(world)
    world.report_work()
    world.record_snapshot("restoring")
    world.report_work()

    await world.deploy(web("2"), source="shop", expires_s=600)
    world.finish()
    world.record_snapshot("previewing")
    world.at_ms += 600_000
    world.expire()
    world.stop_replicas()
    world.expire()

    begin_restore(world)
    world.order(CancelRestore, project="shop")
    world.run()
    world.order(ForgetReplacedData, project="shop")

    follow_tag(world)
    use_single_sign_on(world)
    world.record_snapshot("signed in")
    deploy_blog(world, "first")
    deploy_blog(world, "$${second}")
    poll_repository(world)
    world.record_snapshot("deployed from sources")
    deploy_wiki(world)
    restart_and_stop(world, "wiki/web")
    ask_for_daily_summary(world)
    world.record_snapshot("remembered")
    world.order(RemoveServices, services=("blog/web", "wiki/web"))
    world.run()
    lose_owner(world)
    world.record_snapshot("taken over")
    rely_on_witness(world)
    world.record_snapshot("beside a witness")
    return world.pieces


if __name__ == "__main__":
    lines = [msgspec.json.encode(piece).decode() for piece in trio.run(record)]
    sys.stdout.write("[\n" + ",\n".join(lines) + "\n]\n")
