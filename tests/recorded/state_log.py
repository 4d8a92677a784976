"""Print a Raft log with snapshots along the way: `PYTHONPATH=CHECKOUT python -P tests/recorded/state_log.py`.

The log comes from the release's own scheduler and planners. It has releases, a switchover, a backup repository,
restores from a snapshot and from WAL, a preview, encrypted credentials, single sign-on and a takeover.
"""

import sys

import msgspec
import trio
from msgspec.structs import replace

from consensus.state.commands import CreateApiToken, CreateJoinToken, CreateWebhook, encode_command
from consensus.state.commands.backups import RecordRepositoryStatus, SetBackupRepository
from consensus.state.commands.failover import RecordSetAside, SwitchProject
from consensus.state.commands.restores import CancelRestore, ForgetReplacedData, RestoreProject
from consensus.state.commands.services_and_plans import RollbackProject
from consensus.state.commands.spec_credentials import AddCredentialKey, EncryptedRevision, EncryptRevisions
from consensus.state.commands.sso import PutSso, PutSsoRule, RevokeSsoUser, SignIn
from consensus.state.repository_records import ItemStatus, RepositorySettings, RepositoryStatus
from consensus.state.snapshot import encode_snapshot
from node.cluster.sso.identity import identity_of
from orca.model.api_token import SECRET_BYTES, SESSION_ID_PREFIX, make_api_token
from orca.model.failover import FailoverSpec, HistorySpec, SnapshotId
from orca.model.restore import SourceKind, VolumeSource
from orca.model.roles_and_ca_states import ApiRole
from orca.model.route_rules import RouteRules
from orca.model.spec import RouteSpec
from orca.model.sso import SsoRule, SsoSettings
from tests.recorded.recordings import Piece, meaning
from tests.support.consensus.scheduler.failover_world import app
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


class RecordingWorld(World):
    """Keeps every command, and the snapshots that are asked for, in the order of the log."""

    def __post_init__(self):
        self.pieces = []
        super().__post_init__()

    def apply(self, command):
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


def token_fields(token_id):
    """Return the ID and hash of a token whose secret is all zeros."""
    return {"token": token_id, "secret_hash": make_api_token(token_id, bytes(SECRET_BYTES)).secret_hash}


def sign_in(world, account):
    """Open a session, and return the name that the release gives its user."""
    identity = identity_of(CLAIMS[account], {}, SSO.groups_claim)
    session = token_fields(f"{SESSION_ID_PREFIX}{world.index:08}")
    if "subject" in SignIn.__struct_fields__:  # since 0.5.0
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


def lose_owner(world):
    former = world.group.owner
    world.lose(world.state.nodes[former].name)
    world.run(30)
    data_at_ms = world.group.takeover.data_at_ms
    aside = {"transfer": "aside1", "volume": world.group.volumes[0], "place": "set-aside/aside1"}
    world.apply(RecordSetAside(at_ms=world.at_ms, node=former, lost_span=(data_at_ms, data_at_ms + 9000), **aside))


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

    use_single_sign_on(world)
    world.record_snapshot("signed in")
    lose_owner(world)
    world.record_snapshot("taken over")
    return world.pieces


if __name__ == "__main__":
    lines = [msgspec.json.encode(piece).decode() for piece in trio.run(record)]
    sys.stdout.write("[\n" + ",\n".join(lines) + "\n]\n")
