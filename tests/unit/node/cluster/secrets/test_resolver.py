"""Secret resolution: a replica gets every value in its spec, decrypted locally or by a member, or an error."""

from collections.abc import Mapping

import msgspec
import pytest

from consensus.state.commands import EncryptedEntry, PutSecrets
from node.cluster.secrets import SecretValues
from node.cluster.secrets.peer_rpc import SECRETS_MAX, SecretRequest, SecretResponse, authorize_peer
from node.cluster.secrets.resolver import WITHHELD
from node.runtime.interface import Workload
from orca.errors import ForbiddenError, NotAvailableError, StoreCorruptError
from orca.model.ids import AllocationId, ClusterId, NodeId, ProjectName, SecretId, ServiceId, SpecRevision
from orca.model.replicas.allocation import Allocation, DesiredStatus
from orca.model.spec.ingress import IngressSpec, TlsSpec
from orca.model.spec.service import FileSpec, ServiceSpec
from orca.model.units import WallMs
from tests.support.consensus.desired_state import make_spec
from tests.support.consensus.state.command_builders import done
from tests.support.node.cluster.secrets.vault import HERE, Group, OneKeyVault

REPLICA = AllocationId("aaaaaaaaaaaa")
DB, SHARED = SecretId("shop/db"), SecretId("/key")
SPEC = make_spec(
    "web",
    project=ProjectName("shop"),
    env={"URL": "pg://u:${secrets.db}@h/${secrets.db}", "PLAIN": "$x"},
    files=(FileSpec(target="/k", secret="key"),),
)


class Nobody:
    """Peers that give nothing, or `values`."""

    def __init__(self, values: Mapping[SecretId, bytes] | None = None) -> None:
        self.values = values
        self.asked: list[tuple[SecretId, ...]] = []

    async def ask(self, allocation: AllocationId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        self.asked.append(secrets)
        if self.values is None:
            raise NotAvailableError("nobody lives")
        return self.values

    async def ask_for_ingress(self, service: ServiceId, secrets: tuple[SecretId, ...]) -> Mapping[SecretId, bytes]:
        return await self.ask(AllocationId(service), secrets)


def sealed(vault: OneKeyVault, values: Mapping[SecretId, bytes]) -> Group:
    group = Group()
    entries = []
    for secret, value in values.items():
        version, ciphertext = vault.seal(secret, value)
        entries.append(EncryptedEntry(secret=secret, key_version=version, ciphertext=ciphertext))
    done(group.cluster, PutSecrets, entries=tuple(entries))
    return group


def values_of(group: Group, vault: OneKeyVault, peers: Nobody | None = None) -> SecretValues:
    return SecretValues(lambda: group.state, vault, peers or Nobody())


def workload(spec: ServiceSpec, secrets: dict[str, bytes]) -> Workload:
    return Workload(
        allocation=REPLICA,
        service=spec.id,
        revision=SpecRevision(1),
        template="t",
        slot=0,
        cluster=ClusterId("c"),
        node=HERE,
        spec=spec,
        secrets=secrets,
    )


async def test_replica_gets_secrets_by_spec_name_without_recursive_expansion() -> None:
    vault = OneKeyVault()
    group = sealed(vault, {DB: b"p${secrets.key}", SHARED: b"\x00\xff"})
    secrets = await values_of(group, vault).of(REPLICA, SPEC)
    assert secrets == {"db": b"p${secrets.key}", "key": b"\x00\xff"}
    made = workload(SPEC, secrets)
    assert made.environment["URL"] == "pg://u:p${secrets.key}@h/p${secrets.key}"
    assert made.environment["PLAIN"] == "$x"
    assert "secrets.key" not in repr(made)
    assert made.spec.env["URL"] == SPEC.env["URL"]


async def test_spec_without_secrets_fetches_and_decrypts_nothing() -> None:
    peers = Nobody()
    assert await values_of(Group(), OneKeyVault(is_shut=True), peers).of(REPLICA, make_spec()) == {}
    assert not peers.asked


async def test_secret_that_does_not_exist_is_named_with_the_command_that_sets_it() -> None:
    vault = OneKeyVault()
    with pytest.raises(NotAvailableError, match="orca secrets set shop/key"):
        await values_of(sealed(vault, {DB: b"x"}), vault).of(REPLICA, SPEC)


async def test_node_without_a_key_asks_peers_and_reports_both_failures() -> None:
    vault = OneKeyVault()
    group = sealed(vault, {DB: b"x", SHARED: b"y"})
    vault.is_shut = True
    peers = Nobody({DB: b"x", SHARED: b"y"})
    assert await values_of(group, vault, peers).of(REPLICA, SPEC) == {"db": b"x", "key": b"y"}
    assert peers.asked == [(DB, SHARED)]
    with pytest.raises(NotAvailableError, match=r"has no data key; .*: nobody lives"):
        await values_of(group, vault).of(REPLICA, SPEC)


@pytest.mark.parametrize("value", [b"\xff", b"a\0b"])
async def test_binary_secret_cannot_be_an_environment_variable(value: bytes) -> None:
    vault = OneKeyVault()
    with pytest.raises(NotAvailableError, match=r"shop/db is not text .* URL"):
        await values_of(sealed(vault, {DB: value, SHARED: b"y"}), vault).of(REPLICA, SPEC)


async def test_ciphertext_of_one_secret_does_not_decrypt_as_another() -> None:
    vault = OneKeyVault()
    group = sealed(vault, {DB: b"x", SHARED: b"y"})
    first, second = (group.state.secrets[name] for name in (DB, SHARED))
    group.state.secrets[DB] = type(first)(
        id=DB,
        version=first.version,
        key_version=1,
        ciphertext=second.ciphertext,
        created_at_ms=WallMs(1),
        updated_at_ms=WallMs(1),
        updated_by="mallory",
    )
    with pytest.raises(StoreCorruptError):
        await values_of(group, vault).of(REPLICA, SPEC)


def placed(group: Group, desired: DesiredStatus = DesiredStatus.RUNNING, node: NodeId = HERE) -> None:
    group.cluster.put(SPEC)
    group.state.allocations[REPLICA] = Allocation(
        id=REPLICA,
        service=ServiceId("shop/web"),
        revision=SpecRevision(1),
        template=group.cluster.record("shop/web").current.template,
        slot=0,
        node=node,
        desired=desired,
        created_at_ms=WallMs(1),
    )


def test_peer_gets_only_secrets_that_its_replicas_use() -> None:
    group = sealed(OneKeyVault(), {DB: b"x", SHARED: b"y", SecretId("shop/other"): b"z"})
    right = SecretRequest(allocation=REPLICA, secrets=(DB, SHARED))
    with pytest.raises(ForbiddenError, match="not assigned"):
        authorize_peer(group.state, HERE, right)
    placed(group)
    authorize_peer(group.state, HERE, right)
    with pytest.raises(ForbiddenError, match=r"n-2 .* not assigned"):
        authorize_peer(group.state, NodeId("n-2"), right)
    with pytest.raises(ForbiddenError, match=r"shop/other: .* does not use"):
        authorize_peer(group.state, HERE, SecretRequest(allocation=REPLICA, secrets=(DB, SecretId("shop/other"))))
    placed(group, DesiredStatus.STOPPED)
    with pytest.raises(ForbiddenError, match="not assigned"):
        authorize_peer(group.state, HERE, right)


def test_every_node_gets_only_the_ingress_secrets_of_a_service() -> None:
    crt, key, foreign = SecretId("shop/crt"), SecretId("shop/key"), SecretId("other/crt")
    group = sealed(OneKeyVault(), {DB: b"x", SHARED: b"y", crt: b"c", key: b"k", foreign: b"f"})
    placed(group)
    web = ServiceId("shop/web")
    with pytest.raises(ForbiddenError, match="shop/crt: shop/web does not use"):
        authorize_peer(group.state, NodeId("n-2"), SecretRequest(service=web, secrets=(crt,)))
    tls = IngressSpec(tls=TlsSpec(certificate="crt", key="key"))
    group.cluster.put(msgspec.structs.replace(SPEC, ingress=tls), make_spec("b", project=ProjectName("other")))
    authorize_peer(group.state, NodeId("n-2"), SecretRequest(service=web, secrets=(crt, key)))
    for wrong in (
        SecretRequest(service=web, secrets=(crt, DB)),
        SecretRequest(service=web, secrets=(foreign,)),
        SecretRequest(service=ServiceId("other/b"), allocation=REPLICA, secrets=(crt,)),
        SecretRequest(service=ServiceId("shop/none"), secrets=(crt,)),
        SecretRequest(allocation=REPLICA, secrets=(crt,)),
    ):
        with pytest.raises(ForbiddenError):
            authorize_peer(group.state, NodeId("n-2"), wrong)


def test_response_repr_hides_its_values() -> None:
    assert "hunter2" not in repr(SecretResponse(values={DB: b"hunter2"}))
    assert SECRETS_MAX >= 1_000


async def test_worker_redacts_secrets_from_replica_output_or_withholds_it() -> None:
    group = sealed(OneKeyVault(), {DB: b"changed-since", SHARED: b"other"})
    values = values_of(group, OneKeyVault(is_shut=True), Nobody({DB: b"swordfish", SHARED: b"other"}))
    await values.of(REPLICA, SPEC)
    assert (await values.redactor(REPLICA))("swordfish is wrong") == "[redacted] is wrong"
    values.forget(REPLICA)
    assert (await values.redactor(REPLICA))("swordfish is wrong") == WITHHELD
