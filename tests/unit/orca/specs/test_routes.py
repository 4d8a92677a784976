"""Routes with conditions, and the rules that hold for them: what each key becomes, and what a wrong one says."""

import re

import pytest

from orca.errors import InvalidSpecError, Problem
from orca.model.spec.route_rules import AskSpec, RateSpec, RedirectSpec, RouteRules
from orca.model.spec.service import RouteSpec, ServiceSpec
from orca.model.units import Bytes
from orca.specs.text_loader import LoadedFile, load_text
from tests.support.paths import ROOT

HEAD = '[[service]]\nname = "web"\nimage = "x"\nport = 80\n'
INGRESS = 'domain = "a.example"\n[service.ingress]\n'


def _load(body: str) -> LoadedFile:
    return load_text(HEAD + body, filename="service.toml", read_file=lambda path: b"ada:$2y$05$x", directory="/srv")


def _one(body: str) -> ServiceSpec:
    (spec,) = _load(body).specs
    return spec


def _problem(body: str) -> Problem:
    with pytest.raises(InvalidSpecError) as caught:
        _load(body)
    (found,) = caught.value.problems
    return found


@pytest.mark.parametrize(
    ("line", "rules"),
    [
        ('timeout = "5s"', RouteRules(timeout_s=5.0)),
        ('body_max = "10Mi"', RouteRules(body_bytes_max=Bytes(10 * 2**20))),
        (
            'allow = "10.0.0.0/8"\ndeny = ["10.1.0.0/16", "::1"]',
            RouteRules(allow=("10.0.0.0/8",), deny=("10.1.0.0/16", "::1")),
        ),
        (
            'rate = "10/s"\ntotal_rate = "300/m"',
            RouteRules(rate=RateSpec(requests=10), total_rate=RateSpec(requests=300, per_s=60)),
        ),
        ('rate = { requests = 5, per = "10s", burst = 2 }', RouteRules(rate=RateSpec(requests=5, per_s=10, burst=2))),
        ("client_max = 20", RouteRules(client_max=20)),
        ('users = "${secrets.people}"', RouteRules(users="people")),
        ('users = "./htpasswd"', RouteRules(users="web-users")),
        ('ask = "http://auth:9091/verify"', RouteRules(ask=AskSpec(url="http://auth:9091/verify"))),
        (
            'ask = { url = "http://auth/", headers = ["X-User"] }',
            RouteRules(ask=AskSpec(url="http://auth/", headers=("x-user",))),
        ),
        ('response_headers = { Server = false, X-A = "1" }', RouteRules(response_headers={"Server": "", "X-A": "1"})),
        ("sticky = true\nsecurity_headers = true", RouteRules(sticky="orca", security_headers=True)),
    ],
)
def test_rules_of_a_service_are_written_in_its_ingress(line: str, rules: RouteRules) -> None:
    assert _one(INGRESS + line).ingress.rules == rules


def test_route_inherits_service_rules_except_those_it_overrides() -> None:
    spec = _one(
        'routes = [{ domain = "a.example" }, { domain = "a.example", path = "/hook", users = false, rate = "1/s" }]\n'
        '[service.ingress]\nusers = "${secrets.people}"\nsticky = true'
    )
    assert spec.routes[0].rules is None
    assert spec.routes[1].rules == RouteRules(rate=RateSpec(requests=1), sticky="orca")


def test_route_may_redirect_replace_its_path_and_look_at_methods_and_headers() -> None:
    spec = _one(
        "routes = [\n"
        '  { domain = "www.a.example", redirect = "https://a.example/" },\n'
        '  { domain = "a.example", path = "/old", redirect = { to = "https://b.example/x/", permanent = false, '
        "keep_path = false } },\n"
        '  { domain = "a.example", path = "/api/", replace_path = "/v2/" },\n'
        '  { domain = "a.example", path = "/api", methods = "post", headers = { X-Team = true, X-Env = "test" } },\n'
        "]"
    )
    assert spec.routes == (
        RouteSpec(domain="www.a.example", redirect=RedirectSpec(to="https://a.example")),
        RouteSpec(
            domain="a.example",
            path="/old",
            redirect=RedirectSpec(to="https://b.example/x/", is_permanent=False, keeps_path=False),
        ),
        RouteSpec(domain="a.example", path="/api", strip_path=True, new_path="/v2"),
        RouteSpec(domain="a.example", path="/api", methods=("POST",), headers={"x-team": "", "x-env": "test"}),
    )


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('rate = "fast"', "invalid rate"),
        ('rate = "0/s"', "the rate is out of range"),
        ('allow = "10.0.0.1/8"', "has host bits set"),
        ('ask = "ldap://auth/"', "invalid authentication URL"),
        ('response_headers = { Content-Length = "1" }', "managed by the proxy"),
        ('response_headers = { X = "a\\r\\nSet-Cookie: b" }', "invalid value for header"),
        ('request_headers = { "X Y" = "a" }', "invalid header name"),
        ('sticky = "a=b"', "invalid cookie name"),
        ('timeout = "48h"', "is out of range"),
    ],
)
def test_rule_that_no_proxy_could_keep_is_rejected_with_its_line(line: str, message: str) -> None:
    problem = _problem(INGRESS + line)
    assert message in problem.message
    assert problem.line == 7


@pytest.mark.parametrize(
    ("route", "message"),
    [
        ('redirect = "example.com"', "not an HTTP URL"),
        ('methods = ["TRACE"]', "is not supported"),
        ('strip_path = true, replace_path = "/a"', "only one of strip_path, replace_path"),
        ('rate = "x/s"', "invalid rate"),
        ('path = "/a", headers = { X-A = "ü" }', "invalid value for header"),
    ],
)
def test_route_that_could_not_work_is_rejected(route: str, message: str) -> None:
    assert message in _problem(f"routes = [{{ {route} }}]").message


def test_two_routes_of_one_path_need_conditions_that_differ() -> None:
    assert len(_one('routes = [{ path = "/a" }, { path = "/a", methods = ["PUT"] }]').routes) == 2
    assert "already routed to" in _problem('routes = [{ path = "/a" }, { path = "/a/" }]').message


def test_example_in_the_manual_is_valid() -> None:
    page = (ROOT / "orca" / "docs" / "ingress.md").read_text()
    (example,) = (block for block in re.findall(r"```toml\n(.*?)```", page, re.DOTALL) if "replace_path" in block)
    (spec,) = load_text(example, filename="service.toml", read_file=lambda path: b"", directory="/srv").specs
    assert len(spec.routes) == 4


def test_pages_are_the_text_of_files_and_short() -> None:
    line = 'pages = { 503 = "./busy.html", maintenance = "./soon.html" }'
    assert _one(INGRESS + line).ingress.pages == {"503": "ada:$2y$05$x", "maintenance": "ada:$2y$05$x"}
    assert _one(INGRESS + 'preview_header = "X-New"\nbalance = "even"').ingress.preview_header == "x-new"
    assert "unknown page '200'" in _problem(INGRESS + 'pages = { 200 = "./a.html" }').message
