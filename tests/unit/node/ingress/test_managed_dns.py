"""The policies of managed DNS."""

from ipaddress import ip_interface

import pytest
from hypothesis import given
from hypothesis import strategies as st

from consensus.state.records.public_address import FloatingIpRecord
from node.core.ingress.public_address.eligibility import Candidate, Rank
from node.ingress.address_detection import dns_addresses, floating_interface
from node.ingress.interface_addresses import InterfaceAddress
from node.ingress.managed_dns.accounts import check_zone
from node.ingress.managed_dns.messages import RecordSet
from node.ingress.managed_dns.node_selection import FlapDamping, select_addresses
from node.ingress.managed_dns.update_schedule import UpdateSchedule
from node.ingress.managed_dns.zone_plan import ZoneGoal, ZonePlan
from orca.config import GossipSection, NodeConfig, decode_config
from orca.errors import InvalidConfigError, InvalidRequestError
from orca.model.ingress.public_address import DnsAccount, DnsProvider, ZoneRequest
from orca.model.nodes.ingress_facts import IngressFacts

GOAL = ZoneGoal("z.test", "c", 0, 10, {"z.test": True}, frozenset({"192.0.2.1"}))
FREE = ("z.test", "*.z.test", "www.z.test", "*.www.z.test")
TAKEN = ("mail.z.test", "blog.z.test", "a.sub.z.test", "theirs.z.test", "cdn.z.test")
FOREIGN = {
    RecordSet(name, kind, frozenset({value}), 300)
    for name, kind, value in (
        ("z.test", "NS", "ns."),
        ("z.test", "TXT", "v=spf1"),
        ("mail.z.test", "AAAA", "2001:db8::25"),
        ("blog.z.test", "CNAME", "elsewhere."),
        ("cdn.z.test", "ALIAS", "A"),
        ("sub.z.test", "NS", "ns."),
        ("theirs._orca.z.test", "TXT", "heritage=orca,cluster=c2,epoch=0"),
    )
}


def update(zone, goal, steps=None):
    plan = ZonePlan(goal, zone)
    for change in [one for changes in plan.changes.values() for one in changes][:steps]:
        assert change.before in zone or not change.before.values
        zone.discard(change.before)
        zone.update([change.after] if change.after.values else [])
    return plan.statuses


def addresses(zone, name):
    return {value for one in zone if one.name == name and one.type in {"A", "AAAA"} for value in one.values}


@given(
    st.lists(
        st.tuples(
            st.sets(st.sampled_from(FREE + TAKEN)),
            st.frozensets(st.sampled_from(["192.0.2.1", "192.0.2.2", "2001:db8::1"])),
            st.none() | st.integers(0, 6),
        )
    )
)
def test_interrupted_updates_empty_no_name_and_touch_nothing_foreign(rounds):
    zone = set(FOREIGN)
    for domains, wanted, steps in rounds:
        resolving = [one for one in domains if addresses(zone, one)]
        statuses = update(zone, GOAL._replace(domains=dict.fromkeys(domains, True), addresses=wanted), steps)
        assert all(addresses(zone, one) for one in resolving)
        assert not any(one.name in TAKEN for one in zone - FOREIGN)
        assert all(statuses[one].fix for one in domains.intersection(TAKEN))
        if wanted and steps is None:
            assert all(addresses(zone, one) == wanted for one in domains.intersection(FREE))
    update(zone, GOAL._replace(domains={}))
    assert zone == FOREIGN


def test_restored_cluster_takes_over_and_the_original_stands_back():
    zone = set()
    update(zone, GOAL)
    update(zone, GOAL._replace(epoch=7, is_new_epoch=True, addresses=frozenset({"192.0.2.7"})))
    assert "restored copy" in update(zone, GOAL)["z.test"].problem
    update(zone, GOAL._replace(domains={}))
    update(zone, GOAL._replace(cluster="other", is_new_epoch=True))
    assert addresses(zone, "z.test") == {"192.0.2.7"}


def test_unapproved_domain_gets_no_record():
    zone = set()
    statuses = update(zone, GOAL._replace(domains={"login.z.test": False, "*.a.z.test": True, "x.a.z.test": False}))
    assert {one.name for one in zone if one.type == "A"} == {"*.a.z.test"}
    assert [name for name, one in statuses.items() if one.problem] == ["login.z.test"]


def node(address, rank=Rank.HEALTHY):
    return Candidate(rank, IngressFacts(addresses=(address,)))


def test_flapping_node_is_held_back_longer_each_time_unless_it_is_the_last():
    damping = FlapDamping()
    for now, alive, expected in (
        (0, "ab", "ab"), (1, "a", "a"), (2, "ab", "a"), (7, "ab", "ab"), (8, "a", "a"), (9, "ab", "a"), (15, "ab", "a"),
        (16, "b", "b"), (17, "", ""),
    ):  # fmt: skip
        ranked = damping.step({one: node(one) for one in alive}, now)
        assert select_addresses(ranked, (), allow_private=False) == set(expected), now


def test_new_goal_skips_the_backoff_but_not_a_rate_limit():
    schedule = UpdateSchedule()
    for _ in range(20):
        schedule.failed("old", 0)
    assert [schedule.is_due(*one) for one in (("old", 59), ("old", 60), ("new", 1))] == [False, True, True]
    schedule.failed("old", 0, retry_s=120)
    assert [schedule.is_due("new", now) for now in (119, 120)] == [False, True]


def host(*entries):
    return [InterfaceAddress(one.split()[0], ip_interface(one.split()[1])) for one in entries]


def test_only_public_addresses_with_a_listener_are_detected():
    config = NodeConfig(gossip=GossipSection(advertise="10.0.0.1"))
    private = host("lo 127.0.0.1/8", "eth0 10.0.0.1/24", "vpn 100.64.0.1/10", "eth0 fe80::1/64", "docker0 11.0.0.1/16")
    public = private + host("eth1 12.0.0.1/32", "eth1 2a00::1/64")
    assert dns_addresses(config, private, ("0.0.0.0", "::")) == ((), ("10.0.0.1",))
    assert dns_addresses(config, public, ("0.0.0.0", "::")) == (("12.0.0.1", "2a00::1"), ())
    assert dns_addresses(config, public, ("0.0.0.0",)) == (("12.0.0.1",), ())
    assert dns_addresses(config, public, ("127.0.0.1",)) == ((), ())
    found = {"a": Candidate(Rank.HEALTHY, IngressFacts(private_addresses=("10.0.0.1",)))}
    assert select_addresses(found, (), allow_private=False) == set()
    for address, interface in (("10.0.0.9", "eth0"), ("10.0.0.1", ""), ("10.0.0.255", ""), ("11.0.0.9", "")):
        assert floating_interface(config, public, ("0.0.0.0",), FloatingIpRecord(address=address)) == interface


@pytest.mark.parametrize(
    "address", ["127.0.0.1", "0.0.0.0", "::1", "fe80::1", "::ffff:10.0.0.1", "a.test", "1.2.3.4/8"]
)
def test_unreachable_address_cannot_be_configured(address):
    with pytest.raises(InvalidConfigError, match=r"public\.addresses"):
        decode_config(f'[public]\naddresses = ["{address}"]'.encode(), filename="cluster.toml")


@pytest.mark.parametrize(
    ("zone", "provider", "fields", "ttl_s"),
    [
        ("*.z.test", "hetzner", {}, None),
        ("10.0.0.1", "hetzner", {}, None),
        ("z.test", "cloudflare", {}, 10),
        ("z.test", "cloudflare", {"secret": "password\npassword"}, None),
        ("z.test", "cloudflare", {"server": "http://api.z.test"}, None),
        ("z.test", "route53", {}, None),
        ("z.test", "rfc2136", {"key_id": "k"}, None),
        ("z.test", "rfc2136", {"server": "ns", "key_id": "hmac-sha256:k:password"}, None),
        ("z.test", "rfc2136", {"server": "ns", "key_id": "k", "secret": "password!"}, None),
    ],
)
def test_invalid_settings_are_rejected_without_quoting_the_secret(zone, provider, fields, ttl_s):
    account = DnsAccount(provider=DnsProvider(provider), **{"secret": "password", **fields})
    with pytest.raises(InvalidRequestError) as caught:
        check_zone(zone, ZoneRequest(account=account, ttl_s=ttl_s))
    assert "password" not in f"{caught.value.message} {account}"
