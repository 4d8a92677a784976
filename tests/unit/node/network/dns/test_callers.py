"""A server finds the address of its client under the client's name, and that address stays valid."""

import dnslib
import pytest
from msgspec.structs import replace

from node.network.dns import answer_redirects, codec
from node.network.dns.answer_redirects import AnswerRedirects
from node.network.dns.names import most_dots
from node.network.dns.resolver import Resolver, Unresolved
from node.network.dns.snapshot import Container, DnsSnapshot, Network, Replica, Service
from node.network.recent_calls import Call, calls_to
from tests.support.consensus.desired_state import make_spec

BACK = Network(label="back", identity="shop_back", docker_name="orca-shop-back")
FRONT = Network(label="front", identity="shop_front", docker_name="orca-shop-front")
AGENT_AT, POLLER_AT = "10.0.1.2", "198.18.0.20"
NEAR_IN_FRONT, NEAR_IN_BACK, FAR, STRANGER = "10.0.2.3", "10.0.1.3", "10.0.9.3", "10.0.8.3"


def local(name, number, by_network):
    container = Container(addresses=tuple(by_network.values()), by_network=by_network, namespace=f"/ns/{name}")
    return Replica(allocation=name, number=number, name=f"shop-{name}-{number}", container=container)


AGENT = Service(
    project="shop", name="agent", address="198.18.0.21", networks=(BACK,),
    replicas=(local("agent", 1, {"shop_back": AGENT_AT}),),
)  # fmt: skip
POLLER = Service(
    project="shop", name="poller", address=POLLER_AT, networks=(FRONT, BACK), size=2,
    compose_prefixes=("shop-poller-",),
    replicas=(
        local("poller", 1, {"shop_front": NEAR_IN_FRONT, "shop_back": NEAR_IN_BACK}),
        Replica(allocation="far", number=2, address=FAR, name="shop-poller-2"),
    ),
)  # fmt: skip
OTHER_PROJECT = Service(
    project="blog", name="web", address="198.18.0.22", networks=(Network(label="back", identity="blog_back"),),
    replicas=(Replica(allocation="web", number=1, address=STRANGER, name="blog-web-1"),),
)  # fmt: skip


def ask(name, *clients, poller=POLLER):
    """Resolve `name` in the agent, while `clients` are calling it."""
    resolver = Resolver(DnsSnapshot((AGENT, poller, OTHER_PROJECT)))
    resolve = resolver.resolve_address if name.endswith(".arpa") else resolver.resolve
    return resolve(name, AGENT_AT, lambda _: [Call(client, AGENT_AT) for client in clients])


def reverse(address):
    return ".".join(reversed(address.split("."))) + ".in-addr.arpa"


def test_name_resolves_to_the_service_address_unless_its_replicas_are_calling():
    assert ask("poller").records == ask("poller", STRANGER).records == [POLLER_AT]
    assert ask("poller", FAR).records == [FAR]
    assert ask("poller", FAR, NEAR_IN_FRONT).records == [NEAR_IN_BACK, FAR]


def test_address_from_a_services_name_leads_to_the_service_and_that_from_a_replicas_name_to_itself():
    assert ask("poller", FAR)[1:3] == ("/ns/agent", {FAR: POLLER_AT})
    assert ask("poller-2", FAR).targets == {FAR: FAR}


def test_reverse_lookup_gives_a_name_that_resolves_back_but_none_of_another_network():
    assert ask(reverse(FAR), FAR).records == ["shop-poller-2.orca-shop-back"]
    assert ask("shop-poller-2.orca-shop-back").records == ask("shop-poller-2.shop_back").records == [FAR]
    assert ask(reverse(STRANGER), STRANGER).records is Unresolved.FORWARD


@pytest.mark.parametrize("name", ["poller", reverse("10.0.9.4")])
def test_lookup_waits_only_for_an_unknown_client_that_may_be_a_starting_replica(name):
    starting = replace(POLLER, is_starting=True)
    assert ask(name, "10.0.9.4", poller=starting).may_change
    assert not ask(name, FAR, poller=starting).may_change
    assert not ask(name, "10.0.9.4").may_change


def test_reverse_response_omits_a_name_that_dns_cannot_carry():
    question = codec.read_question(dnslib.DNSRecord.question(reverse(FAR), "PTR").pack())
    assert question.is_reverse
    response = dnslib.DNSRecord.parse(codec.answer_reverse(question, ["x" * 64 + ".back", "poller.back"]))
    assert [str(record.rdata) for record in response.rr] == ["poller.back."]


def test_dots_are_counted_only_in_names_that_the_client_can_resolve():
    dotted = replace(POLLER, networks=(replace(BACK, aliases=("api.shop.example",)), FRONT))
    assert most_dots(make_spec(project="shop", networks=("back",)), [dotted]) == 2
    assert most_dots(make_spec(project="shop", networks=("front",)), [dotted]) == 0


def test_calls_are_read_from_the_kernels_table():
    pairs = [(FAR, AGENT_AT), (STRANGER, f"{AGENT_AT}0"), (AGENT_AT, FAR), (NEAR_IN_BACK, AGENT_AT)]
    listing = "".join(f"9 {client}:0->{server}:0 6 6 1\n" for client, server in pairs)
    assert calls_to([AGENT_AT], listing) == [(FAR, AGENT_AT), (NEAR_IN_BACK, AGENT_AT)]
    assert calls_to([AGENT_AT], "") == []


async def test_redirect_is_written_once_and_ends_when_the_address_is_given_as_a_replicas(monkeypatch):
    written = []

    async def run_command(_command, text):
        written.extend(line for line in text.splitlines() if "OUTPUT" in line)

    monkeypatch.setattr(answer_redirects, "run_command", run_command)
    redirects = AnswerRedirects()
    for targets in ({FAR: POLLER_AT}, {FAR: POLLER_AT}, {FAR: FAR, STRANGER: STRANGER}, {FAR: POLLER_AT}):
        await redirects.write("/ns/agent", targets)

    assert written == [f"-I OUTPUT -d {FAR} -j DNAT --to-destination {POLLER_AT}", f"-I OUTPUT -d {FAR} -j RETURN"]
