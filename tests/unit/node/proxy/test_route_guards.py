"""A request gets around neither a route's restrictions nor the project of its domain."""

import pytest

from node.proxy.http1.header_parser import parse_request_head
from node.proxy.http1.path_normalization import stays_below
from node.proxy.routing.route_table import RoutedService, build_route_table
from orca.model.spec.route_rules import AskSpec, RouteRules
from orca.model.spec.service import RouteSpec

PASSWORD = RouteRules(users="shop/users")
RESTRICTIONS = [
    PASSWORD,
    RouteRules(ask=AskSpec(url="http://auth/")),
    RouteRules(allow=("192.0.2.0/24",)),
    RouteRules(deny=("192.0.2.0/24",)),
]


def table_of(**routes):
    """The names are services, with `_` for the slash."""
    services = [
        RoutedService(service=name.replace("_", "/"), routes=tuple(own), main_port=80) for name, own in routes.items()
    ]
    return build_route_table(services)


def route_name(table, host, path, method="GET"):
    route = table.match(host, path, parse_request_head(f"{method} {path} HTTP/1.1\r\nHost: {host}\r\n\r\n".encode()))
    return None if route is None else route.name


@pytest.mark.parametrize("rules", RESTRICTIONS)
@pytest.mark.parametrize("path", ["/admin", "/ADMIN", "/Admin/users", "/aDmin;x"])
def test_restricted_route_takes_its_path_in_any_case(rules, path):
    table = table_of(shop_web=[RouteSpec("shop.test"), RouteSpec("shop.test", "/Admin", rules=rules)])
    assert route_name(table, "shop.test", path) == table.find("shop.test", path).name == "shop.test/Admin"
    assert stays_below(path, "/Admin")


@pytest.mark.parametrize(
    ("method", "path", "expected"),
    [
        ("GET", "/open", "/open"),
        ("GET", "/OPEN", "/"),
        ("GET", "/admin/help", "/admin/help"),
        ("GET", "/ADMIN/help", "/admin"),
        ("GET", "/administration", "/"),
        ("GET", "/open/EDIT", "/open"),
        ("POST", "/open/EDIT", "/open/edit"),
        ("POST", "/OPEN/edit", "/open/edit"),
    ],
)
def test_other_case_opens_nothing(method, path, expected):
    routes = [
        RouteSpec("shop.test", rules=PASSWORD),
        RouteSpec("shop.test", "/open"),
        RouteSpec("shop.test", "/open/edit", methods=("POST",), rules=PASSWORD),
        RouteSpec("shop.test", "/admin", rules=PASSWORD),
        RouteSpec("shop.test", "/admin/help"),
    ]
    assert route_name(table_of(shop_web=routes), "shop.test", path, method) == f"shop.test{expected}"


def test_prefix_is_stripped_in_any_case():
    table = table_of(shop_web=[RouteSpec("shop.test", "/admin", strip_path=True, rules=PASSWORD)])
    assert table.find("shop.test", "/ADMIN/Users").forwarded_target("/ADMIN/Users?A") == "/Users?A"


@pytest.mark.parametrize("wider", ["*.test", None])
@pytest.mark.parametrize("own", [RouteSpec("shop.test", "/api"), RouteSpec("shop.test", methods=("POST",))])
def test_request_falls_only_to_a_wider_route_of_its_own_project(wider, own):
    with_other = table_of(shop_api=[own], blog_web=[RouteSpec(wider)])
    assert route_name(with_other, "shop.test", "/") is None
    assert route_name(with_other, "other.test", "/") == f"{wider or '*'}/"

    with_own = table_of(shop_api=[own], shop_web=[RouteSpec(wider)])
    assert route_name(with_own, "shop.test", "/") == f"{wider or '*'}/"


def test_own_wildcard_is_found_behind_that_of_another_project():
    table = table_of(
        shop_api=[RouteSpec("a.eu.test", "/api")], blog_web=[RouteSpec("*.eu.test")], shop_web=[RouteSpec("*.test")]
    )
    assert route_name(table, "a.eu.test", "/") == "*.test/"


def test_webhook_takes_no_name_from_a_wildcard():
    table = table_of(shop_web=[RouteSpec("*.test")], **{"@orca_webhooks": [RouteSpec("git.test", "/hooks/shop")]})
    assert route_name(table, "git.test", "/") == "*.test/"
    assert route_name(table, "git.test", "/hooks/shop") == "git.test/hooks/shop"
