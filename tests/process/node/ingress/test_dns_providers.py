"""The provider process against Knot, and against mocks of the cloud APIs."""

import pytest
from msgspec.structs import replace

from node.core.clock.real_clock import boot_clock
from node.ingress.managed_dns.driver import execute_plan
from node.ingress.managed_dns.messages import RecordChange, RecordSet
from node.ingress.managed_dns.zone_plan import ZoneGoal, ZonePlan
from node.ingress.managed_dns.zone_session import zone_session
from orca.errors import NotAvailableError
from orca.model.ingress.public_address import DnsAccount, DnsProvider
from tests.support.dns_apis import running_api
from tests.support.knot import ZONE, needs_knot, running_knot

pytestmark = pytest.mark.long

DOMAINS = (ZONE, f"*.{ZONE}")


@pytest.fixture(autouse=True)
def only_loopback(monkeypatch):
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("no_proxy", "*")


async def confirm():
    return boot_clock()


def account_at(api, provider):
    return DnsAccount(provider=DnsProvider(provider), secret="s3cret" * 10, key_id="TEST", server=api.url)


async def publish(session, account, addresses, domains=DOMAINS):
    goal = ZoneGoal(ZONE, "c", 0, 60, dict.fromkeys(domains, True), frozenset(addresses), adopting=DOMAINS)
    await execute_plan(ZonePlan(goal, await session.read(ZONE, account)), session, confirm)
    assert ZonePlan(goal, await session.read(ZONE, account)).changes == {}


@pytest.mark.parametrize("provider", ["cloudflare", "hetzner", "route53"])
async def test_cloud_zone_follows_the_addresses_and_reports_a_rate_limit(provider):
    foreign = {(ZONE, "TXT", '"v=spf1 -all"'): 300, (f"mail.{ZONE}", "A", "192.0.2.25"): 300}
    with running_api(provider, {**foreign, (ZONE, "A", "192.0.2.1"): 300}) as api:
        account = account_at(api, provider)
        async with zone_session() as session:
            for addresses in ({"192.0.2.1", "192.0.2.2", "2001:db8::1"}, {"192.0.2.3"}):
                await publish(session, account, addresses)
                for name in DOMAINS:
                    assert api.values(name, "A") | api.values(name, "AAAA") == dict.fromkeys(addresses, 60)
            assert all(any(key[:2] == (ZONE, "A") for key in records) for records in api.history)
            await publish(session, account, addresses, domains=())
            assert api.records == foreign

            api.is_limited = True
            with pytest.raises(NotAvailableError) as write:
                await session.write(RecordChange(RecordSet(ZONE, "A"), RecordSet(ZONE, "A", frozenset(addresses), 60)))
            assert session.retry_s == 2
            with pytest.raises(NotAvailableError) as read:
                await session.read(ZONE, account)
            assert session.retry_s == 2
            assert "s3cret" not in write.value.message + read.value.message


async def test_cloudflare_keeps_its_proxy_through_adoption_and_every_change_of_addresses():
    www, direct = f"www.{ZONE}", f"direct.other.{ZONE}"
    proxied = {(ZONE, "A", "192.0.2.1"), (f"*.{ZONE}", "A", "192.0.2.1")}
    marker = ("direct.other._orca." + ZONE, "TXT", "heritage=orca,cluster=c,epoch=0")
    others = {(ZONE, "A", "192.0.2.2"): 300, (direct, "A", "192.0.2.2"): 1, marker: 60}
    with running_api("cloudflare", dict.fromkeys(proxied, 1) | others) as api:
        api.proxied |= proxied
        async with zone_session() as session:
            for addresses in ({"192.0.2.2"}, {"192.0.2.2", "2001:db8::1"}, {"2001:db8::2"}, {"192.0.2.3"}):
                await publish(session, account_at(api, "cloudflare"), addresses, (*DOMAINS, www, direct))
                assert {(name, value) for name, _, value in api.proxied} == {
                    (name, value) for name in (*DOMAINS, www) for value in addresses
                }
                assert api.values(direct, "A") | api.values(direct, "AAAA") == dict.fromkeys(addresses, 60)


async def test_hetzner_withdraws_a_node_from_all_names_in_the_time_of_one_action():
    domains, remaining = [f"{label}.{ZONE}" for label in "abc"], {"192.0.2.1", "2001:db8::1"}
    with running_api("hetzner", {(ZONE, "NS", "ns."): 300}) as api:
        account = account_at(api, "hetzner")
        async with zone_session() as session:
            await publish(session, account, remaining | {"192.0.2.2", "2001:db8::2"}, domains)
            assert api.rounds == 2  # the markers, then the addresses
            await publish(session, account, remaining, domains)
            assert api.rounds == 3

            api.failing = {f"d._orca.{ZONE}"}
            with pytest.raises(NotAvailableError, match=f"d.{ZONE}: .*Action failed"):
                await publish(session, account, {"192.0.2.3"}, [f"d.{ZONE}", *domains])
            assert [list(api.values(name, "A")) for name in (f"d.{ZONE}", *domains)] == [[], *[["192.0.2.3"]] * 3]


@needs_knot
async def test_name_server_gets_no_stale_late_or_unauthorized_change(tmp_path):
    with running_knot(tmp_path, "@ A 192.0.2.9") as knot:
        account = DnsAccount(provider=DnsProvider.RFC2136, secret=knot.secret, key_id="orca", server=knot.server)
        present = RecordSet(ZONE, "A", frozenset({"192.0.2.1", "192.0.2.2"}), 60)
        other = replace(present, values=frozenset({"192.0.2.1"}))
        async with zone_session() as session:
            await publish(session, account, {*present.values, "2001:db8::1"})
            with pytest.raises(NotAvailableError, match="changed since"):
                await session.write(RecordChange(other, RecordSet(ZONE, "A")))
            with pytest.raises(NotAvailableError, match="abandoned"):
                await session.write(RecordChange(present, other), boot_clock() - 60)
            await session.read(ZONE, replace(account, key_id="reader"))
            with pytest.raises(NotAvailableError, match="allow the key to update"):
                await session.write(RecordChange(present, other))
        assert knot.query(ZONE) == knot.query(f"any.{ZONE}") == (present.values, 60)
        assert knot.values(ZONE, "AAAA") == {"2001:db8::1"}
