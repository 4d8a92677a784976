"""A table that is built from its predecessor, and a proxy that follows it, equal those that start from nothing."""

import random
from types import SimpleNamespace

import pytest

from node.proxy.routing import route_table
from node.proxy.routing.route_table import RoutedService, build_route_table
from node.proxy.shared_state import ProxyLimits, ProxyState
from orca.model.spec.ingress import RelayedPort
from orca.model.spec.service import RouteSpec
from tests.unit.node.proxy.test_route_table import service, target

DOMAINS = (None, "a.test", "A.test.", "b.test", "*.test")


def random_service(rng, name):
    def rarely():
        return rng.random() < 0.25

    relayed = RelayedPort(listen=80, port=80)
    return RoutedService(
        service=name,
        routes=tuple(RouteSpec(domain=domain, path=rng.choice(("/", "/x"))) for domain in rng.sample(DOMAINS, 2)),
        main_port=80,
        targets=tuple(target(f"{name}-{slot}") for slot in range(rng.randrange(3))),
        tcp=(relayed,) if rarely() else (),
        shared_http=relayed if rarely() else None,
        passes_tls=rarely(),
        copy_max=int(rarely()),
        has_breaker=rarely(),
        may_sleep=rarely(),
    )


def contents(table):
    def plain(route):
        return route and (route.service, route.name, route.targets, route.copy_max, route.has_breaker)

    matches = [table.match(host, "/x") for host in ("a.test", "c.test", "other")]
    return [plain(route) for route in (*table.routes(), *matches)], table.targets(), repr(table.relays.all())


def make_proxy():
    return ProxyState(SimpleNamespace(now=lambda: 0.0), random.Random(0), ProxyLimits(), ())


@pytest.mark.parametrize("seed", range(5))
def test_updates_equal_a_fresh_start_and_leave_earlier_tables_alone(seed):
    rng, proxy = random.Random(seed), make_proxy()
    services, table = {}, build_route_table(())
    for _ in range(100):
        name = f"{rng.choice('pq')}/{rng.choice('abc')}"
        if services.pop(name, None) is None or rng.random() < 0.4:
            services[name] = random_service(rng, name)
        earlier, before = table, contents(table)
        table = build_route_table(services.values(), previous=earlier)
        whole = build_route_table(services.values())
        assert contents(table) == contents(whole)
        assert table.relays == whole.relays
        assert contents(earlier) == before

        fresh = make_proxy()
        fresh.set_table(whole)
        proxy.set_table(table)
        for derived in ("_routed", "_limited", "_sleepers", "_guarded", "_targets", "_route_names"):
            assert getattr(proxy, derived) == getattr(fresh, derived), derived


def test_new_service_builds_only_its_own_route(monkeypatch):
    services = [service(f"s{number}", RouteSpec(domain=f"s{number}.test")) for number in range(20)]
    earlier = build_route_table(services[1:])
    built = []
    monkeypatch.setattr(route_table, "_insert", lambda _tree, route: built.append(route.service))

    table = build_route_table(services, previous=earlier)

    assert built == list(table.changed_since(earlier)) == ["default/s0"]
