"""The `x-orca` block: variables, merging, conflicts and mistakes. A test of the manual compares its keys with TOML."""

import pytest

from orca.errors import InvalidSpecError
from orca.model.spec.job_derivation import job_of
from orca.model.spec.rollout import UpdateOrder
from orca.model.spec.service import RestartPolicy, RestartSpec
from orca.specs.file_loader import load_path
from orca.specs.service_file_export import inexact_fields
from orca.specs.text_loader import load_text
from tests.support.docker_compose import write_files

WEB = "services:\n  web:\n    image: nginx\n"


def load(*lines, top="", **variables):
    text = WEB + "".join(f"    {line}\n" for line in lines) + top
    return load_text(text, filename="compose.yaml", environment=variables, read_file=lambda _: b"x")


def spec(*lines, **settings):
    return load(*lines, **settings).specs[0]


def test_variables_give_numbers_booleans_and_optional_tls():
    block = (
        *("x-orca:", "  port: $N", "  domain: a.example.com", "  health: $OFF", "  preempt: $ON"),
        *("  scale: {min: $N, max: 9, requests: $N}", "  deploy: {max_surge: $N}", "  startup: {tcp: $ON}"),
        '  ingress: {tls: "${PUBLIC:+acme}", sticky: $ON, rate: $OFF, users: "$${secrets.staff}"}',
    )
    found = spec(*block, N="3", ON="true", OFF="false")
    assert (found.replicas, found.main_port, found.deploy.max_surge) == (3, 3, 3)
    assert (found.preempts, found.readiness, found.ingress.acme) == (True, None, False)
    assert (found.ingress.rules.sticky, found.ingress.rules.users) == ("orca", "staff")
    assert spec(*block, N="3", ON="true", OFF="false", PUBLIC="1").ingress.acme


def test_quoted_boolean_in_a_header_is_text():
    route = '{headers: {a: true, b: "true"}, response_headers: {c: false, d: "false", e: off}}'
    (found,) = spec(f"x-orca: {{port: 80, routes: [{route}]}}").routes
    assert found.headers | found.rules.response_headers == {"a": "", "b": "true", "c": "", "d": "false", "e": "off"}


@pytest.mark.parametrize(
    ("other", "line", "advice"),
    [
        ("", "x-orca: {domian: a.com}", "did you mean 'domain'"),
        ("", "x-orca: {ingress: {x-tls: acme}}", "did you mean 'tls'"),
        ("", "x-orca: {replicas: 2}", "deploy.replicas"),
        ("", "x-orca: {resources: {memory: 1g}}", "deploy.resources.limits"),
        ("", "x-orca: {tls: acme}", "under `ingress`"),
        ("", "x-orca: {priority: 500}", "out of range"),
        ("", "x-orca: {standby: true}", "no volume"),
        ("", "x-orca: [a]", "not a table"),
        ("", "x-orca: {domain: $UNSET, path: /a}", "empty"),
        ("", "x-orca: {ingress: {users: $UNSET}}", "empty"),
        ("", "x-orca: {ingress: {allow: $UNSET}}", "network"),
        ("", "schedule: '@daily'", "x-orca"),
        ("", "x_orca: {}", "did you mean 'x-orca'"),
        ("", "x-Orca: {}", "directly under a service"),
        ("", "x-orca-domain: a.com", "directly under a service"),
        ("", "x-orca-restart: true", "healthcheck"),
        ("", "deploy: {x-orca: {}}", "directly under a service"),
        ("", "healthcheck: {x-orca: {}}", "directly under a service"),
        ("x-orca: {module: a.wasm}", "command: a", "is for containers"),
        ("labels: {orca.domain: a.com}", "x-orca: {domain: b.com}", "compose.yaml:5"),
        ("labels: {orca.health: /}", "x-orca: {liveness: false}", "compose.yaml:5"),
        ("deploy: {update_config: {delay: 1s}}", "x-orca: {deploy: {min_healthy_time: 2s}}", "compose.yaml:5"),
        ("deploy: {update_config: {parallelism: 2}}", "x-orca: {deploy: {max_surge: 3}}", "compose.yaml:5"),
        ("deploy: {placement: {constraints: [node.hostname == a]}}", "x-orca: {placement: {node: b}}", "conflicts"),
        ("gpus: [{count: 1}]", "x-orca: {resources: {gpu: 2}}", "compose.yaml:5"),
    ],
)
def test_mistake_is_an_error_at_its_line(other, line, advice):
    with pytest.raises(InvalidSpecError) as raised:
        load("expose: [80]", other, line)
    (problem,) = raised.value.problems
    assert (problem.file, problem.line) == ("compose.yaml", 6)
    assert advice in problem.message


def test_top_level_block_is_reported_unless_it_defines_an_anchor():
    with pytest.raises(InvalidSpecError, match="top level"):
        load(top="x-orca: {priority: 1}")
    assert [one.line for one in load("x-ocra: {}", top="x-orca-web: {}\nx-oracle: {}").ignored] == [4, 5]
    loaded = load_text("x-orca: &a {priority: 1}\n" + WEB + "    x-orca: {<<: *a, preempt: true}", filename="a.yaml")
    assert (loaded.specs[0].priority, loaded.ignored) == (1, ())


def test_block_adds_to_labels_and_compose_keys():
    found = spec(
        "expose: [9, 80]",
        "labels: {orca.domain: a.example.com, orca.health: /}",
        "deploy: {update_config: {delay: 5s}, placement: {constraints: [node.labels.a == b]}}",
        "x-orca: {port: 80, ingress: {tls: acme}, singleton: true, placement: {beside: my_db},",
        "  deploy: {before: {service: my_db}}}",
        top="  my_db: {image: db}",
    )
    assert (found.routes[0].domain, found.ingress.acme, found.main_port) == ("a.example.com", True, 80)
    assert (found.deploy.min_healthy_time_s, found.deploy.order) == (5, UpdateOrder.STOP_FIRST)
    assert found.placement.labels == {"a": "b"}
    assert (*found.placement.beside, found.deploy.before.service) == ("my-db", "my-db")
    assert spec("x-orca: {}") == spec("x-orca:") == spec()


def test_scheduled_run_keeps_its_retries():
    run = job_of(spec("restart: on-failure:3", "x-orca: {schedule: '@daily'}"), "run", {})
    assert run.restart == RestartSpec(policy=RestartPolicy.ON_FAILURE, attempts_max=3)


@pytest.mark.parametrize("standby", ["true", "{to: n2, every: 1m, max_pause: 2s}"])
def test_standby_is_exported(standby):
    assert not inexact_fields(spec("volumes: [/data]", f"x-orca: {{standby: {standby}}}"))


def test_override_merges_tables_appends_lists_and_replaces_commands(tmp_path):
    base = """    x-orca:
      port: 80
      health: /up
      priority: 9
      domains: [a.com]
      routes: [{path: /a, strip_path: true}, {path: /b}]
      deploy: {before: [one], deadline: 9s}
      ingress: {allow: [10.0.0.1]}
"""
    over = """    x-orca:
      health: {interval: 1s}
      priority: !reset null
      domains: [a.com, b.com]
      routes: [{path: /a}]
      deploy: {before: [two]}
      ingress: {allow: !override [10.0.0.2]}
"""
    (found,) = load_path(write_files(tmp_path, {"compose.yaml": WEB + base, "compose.override.yaml": WEB + over})).specs
    assert [one.domain or one.path for one in found.routes if not one.strip_path] == ["a.com", "b.com", "/b", "/a"]
    assert (found.readiness.check.path, found.readiness.interval_s, found.priority) == ("/up", 1, 50)
    assert (found.deploy.before.command, found.deploy.deadline_s) == (("two",), 9)
    assert found.ingress.rules.allow == ("10.0.0.2",)


@pytest.mark.parametrize(
    "main", ["include: [sub/a.yaml]", "services: {w: {extends: {file: sub/a.yaml, service: web}}}"]
)
def test_paths_start_at_their_own_file(tmp_path, main):
    block = """    x-orca:
      module: f
      files: {/a: f, /b: {path: f}}
      routes: [{domain: a.com, users: false}, {domain: b.com, users: f}]
      ingress: {users: f, pages: {503: f}, tls: {certificate: f, key: "$${secrets.key}"}}
"""
    loaded = load_path(write_files(tmp_path, {"compose.yaml": main, "sub/a.yaml": WEB + block, "sub/f": "inner"}))
    assert {*loaded.blobs.values(), *loaded.secrets.values()} == {b"inner"}
    assert loaded.specs[0].ingress.tls.key == "key"


@pytest.mark.parametrize(
    "key", ["module: ../f", "files: {/a: ../f}", "ingress: {users: ../f}", "ingress: {pages: {503: ../f}}"]
)
def test_pushed_block_cannot_read_outside_its_tree(tmp_path, key):
    write_files(tmp_path, {"f": "outer", "tree/compose.yaml": f"{WEB}    x-orca: {{{key}}}"})
    with pytest.raises(InvalidSpecError, match="outside the pushed files"):
        load_path(tmp_path / "tree", is_foreign=True)


def test_domains_times_paths_are_charged_to_the_budget():
    domains, paths = [f"d{n}.com" for n in range(3000)], [f"http:/p{n}" for n in range(3000)]
    with pytest.raises(InvalidSpecError, match="the input is too"):
        load(f"x-orca: {{domains: {domains}, triggers: {paths}}}")


def test_each_route_keeps_its_own_users_file(tmp_path):
    block = "    x-orca: {port: 80, routes: [{path: /admin, users: admins}, {path: /, users: guests}]}"
    loaded = load_path(write_files(tmp_path, {"compose.yaml": WEB + block, "admins": "a", "guests": "g"}), project="p")
    assert [loaded.secrets[f"p/{one.rules.users}"] for one in loaded.specs[0].routes] == [b"a", b"g"]
