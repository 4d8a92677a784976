"""Orca's own secrets reach no service, before and after they are moved, and users still manage them by name."""

from types import SimpleNamespace

import pytest

from consensus.state.commands import (
    CreateWebhook,
    EncryptedEntry,
    MoveSecret,
    PutChannel,
    PutIssuer,
    PutSecrets,
    RemoveChannel,
)
from node.cluster.secrets import SecretControl, SecretValues
from node.cluster.secrets.own_secret_migration import OwnSecretMigration
from node.core.state.proposer import Proposer
from node.monitoring.doctor.project_checks import project_findings
from node.services.request_to_command import check_rollback, check_specs
from orca.errors import ConflictError, InvalidRequestError, InvalidSpecError, NotAvailableError, NotFoundError
from orca.model.access.roles_and_ca_states import Author
from orca.model.spec.ingress import IngressSpec, TlsSpec
from orca.model.spec.route_rules import RouteRules
from orca.model.spec.service import FileSpec
from tests.support.consensus.desired_state import CountingIds, make_spec
from tests.support.consensus.state.command_builders import done, refused
from tests.support.node.cluster.secrets.vault import Group, OneKeyVault
from tests.unit.node.cluster.secrets.test_resolver import Nobody

VALUES = {"/notify.ops": b"json://u:pw@host", "/eab": b"key", "blog/webhook.ci": b"sign", "/plain": b"plain"}
BY = Author(actor="ann")


class Setup(Group):
    """The secrets as a release stored them, and a peer that hands out everything, as such a release does."""

    def __init__(self):
        super().__init__()
        self.vault, clock = OneKeyVault(), SimpleNamespace(wall=lambda: 1)
        self.proposer = Proposer(self, clock, CountingIds())
        self.control = SecretControl(self, self.vault, clock, None)
        self.values = SecretValues(lambda: self.state, self.vault, Nobody(VALUES))
        done(self.cluster, PutSecrets, entries=tuple(self.entry(*one) for one in VALUES.items()))
        done(self.cluster, PutChannel, channel="ops", secret="/notify.ops")
        done(self.cluster, PutIssuer, directory="https://ca.test", key_id="k", binding_secret="/eab")
        source = {"repository": "https://git.test/x", "branch": "main", "domain": "blog.test"}
        done(self.cluster, CreateWebhook, webhook="ci", project="blog", secret="blog/webhook.ci", **source)

    def entry(self, secret, value, **fields):
        return EncryptedEntry(secret=secret, key_version=1, ciphertext=self.vault.seal(secret, value)[1], **fields)

    async def migrate(self):
        assert await OwnSecretMigration(self.proposer, self.vault, BY, lambda: True).move_all()
        self.state.check_invariants()

    def own_values(self):
        state = self.state
        stored = (state.channels["ops"].secret, state.issuer.binding_secret, state.webhooks["ci"].secret)
        return [self.values.open(one) for one in stored]


@pytest.fixture
def setup():
    return Setup()


def user(name):
    return make_spec(project="blog", env={"X": f"${{secrets.{name}}}"})


@pytest.mark.parametrize("stage", ["named", "moved"])
@pytest.mark.parametrize("name", ["notify.ops", "eab"])
async def test_no_field_reaches_an_own_secret(setup, stage, name):
    assert not setup.cluster.put(user(name)).error
    if stage == "moved":
        await setup.migrate()
    for spec in (
        user(name),
        make_spec(project="blog", files=(FileSpec("/x", secret=name),)),
        make_spec(project="blog", ingress=IngressSpec(tls=TlsSpec(certificate="plain", key=name))),
        make_spec(project="blog", ingress=IngressSpec(rules=RouteRules(users=name))),
    ):
        with pytest.raises(InvalidSpecError) as caught:
            check_specs(setup.state, (spec,), lambda _: True)
        assert any("gives to no service" in one.message for one in caught.value.problems)
    with pytest.raises(InvalidSpecError, match="gives to no service"):
        check_rollback(setup.state, setup.state.services["blog/web"], 1)
    with pytest.raises(NotAvailableError, match=f"blog/web uses the secret {name}, which Orca keeps"):
        await setup.values.of("a1", user(name))
    with pytest.raises(NotAvailableError, match="gives to no service"):
        await setup.values.named_by_ingress("blog/web", name)
    with pytest.raises(NotAvailableError):
        setup.values.open_for("a1", (f"/{name}",))
    assert [one.subject for one in project_findings(setup.state)] == ["blog/web"]
    assert await setup.values.of("a2", user("plain")) == {"plain": b"plain"}
    assert [one.id for one in setup.control.list(is_limited=True)] == ["/plain", "blog/webhook.ci"]


async def test_webhook_cannot_send_an_own_secret_as_its_credentials(setup):
    with pytest.raises(NotAvailableError, match="gives to no service"):
        await setup.values.of_own("/notify.ops")


async def test_migration_keeps_values_and_replicas(setup):
    setup.cluster.put(user("notify.ops"))
    await setup.control.set({"/notify.ops": b"second"}, request_id="s", by=BY)
    assert setup.state.secret_versions
    revision, listed = setup.state.services["blog/web"].current, setup.control.list()
    await setup.migrate()
    assert sorted(setup.state.secrets) == ["/plain", "@orca//eab", "@orca//notify.ops", "@orca/blog/webhook.ci"]
    assert setup.own_values() == [b"second", b"key", b"sign"]
    assert not setup.state.secret_versions
    assert setup.state.services["blog/web"].current.template == revision.template
    assert [(one.id, one.version) for one in setup.control.list()] == [(one.id, one.version) for one in listed]


async def test_moved_secrets_are_managed_by_their_public_ids(setup):
    await setup.migrate()
    new = {"/notify.ops": b"1", "/eab": b"2", "blog/webhook.ci": b"3"}
    assert (await setup.control.set(new, request_id="s", by=BY))[0] == tuple(sorted(new))
    assert setup.own_values() == [b"1", b"2", b"3"]
    assert not new.keys() & setup.state.secrets.keys()
    with pytest.raises(ConflictError, match=r"the secret /notify\.ops is the URL"):
        await setup.control.remove(("/notify.ops",), request_id="r", by=BY)
    done(setup.cluster, RemoveChannel, channel="ops")
    with pytest.raises(NotFoundError):
        await setup.control.remove(("@orca//notify.ops",), request_id="r1", by=BY)
    with pytest.raises(InvalidRequestError):
        await setup.control.set({"@orca//notify.ops": b"x"}, request_id="r2", by=BY)
    await setup.control.remove(("/notify.ops",), request_id="r3", by=BY)
    assert "@orca//notify.ops" not in setup.state.secrets


async def test_new_address_is_never_under_a_public_id(setup):
    assert await setup.control.set_own("/notify.new", b"x", request_id="a", by=BY) == "@orca//notify.new"
    assert await setup.control.set_own("/plain", b"x", request_id="b", by=BY) == "@orca//plain"
    assert not {"/notify.new", "/plain"} & setup.state.secrets.keys()


async def test_change_that_races_with_the_move_is_neither_lost_nor_exposed(setup):
    stale = setup.entry("/eab", b"key", expected=setup.state.secrets["/eab"].version)
    await setup.control.set({"/eab": b"newer"}, request_id="s", by=BY)
    refused(setup.cluster, "conflict", MoveSecret, entry=stale)
    await setup.migrate()
    refused(setup.cluster, "conflict", PutSecrets, entries=(setup.entry("/eab", b"late"),))
    assert setup.own_values()[1] == b"newer"


async def test_secrets_of_a_project_stay_with_its_services(setup):
    setup.cluster.put(user("webhook.ci"))
    await setup.migrate()
    await setup.control.set({"blog/eab": b"own"}, request_id="s", by=BY)
    assert await setup.values.of("a1", user("webhook.ci")) == {"webhook.ci": b"sign"}
    assert await setup.values.of("a2", user("eab")) == {"eab": b"own"}
