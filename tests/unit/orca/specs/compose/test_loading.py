"""Projects of several files: includes, overrides and their errors. Comparisons with Compose are in the process tier."""

import json

import pytest
from msgspec.structs import replace

from orca.cli.services.service_files import FileOptions, load_input, read_environment
from orca.errors import InvalidRequestError, InvalidSpecError, NotFoundError
from orca.specs.compose_options import ComposeOptions
from orca.specs.file_loader import load_path
from orca.specs.text_loader import load_text
from tests.support.docker_compose import compose_config, write_files

APP = "services: {app: {image: x}}\n"


def meaning(loaded):
    """The specs and builds, without the order that Compose does not keep."""

    def ordered(spec):
        source = replace(
            spec.source,
            ulimits=tuple(sorted(spec.source.ulimits, key=lambda one: one.name)),
            extra_hosts=tuple(sorted(spec.source.extra_hosts)),
        )
        dependencies = tuple(sorted(spec.depends_on, key=lambda one: one.service))
        return replace(spec, source=source, networks=tuple(sorted(spec.networks)), depends_on=dependencies)

    return {spec.id: ordered(spec) for spec in loaded.specs}, {one.service: one for one in loaded.builds}


def load(directory, *words, environment=None):
    """Load as `orca deploy WORDS` does in `directory`."""
    options = {
        flag: [value for one, value in zip(words[::2], words[1::2], strict=True) if one == flag] for flag in words
    }
    files, env_files = ([str(directory / name) for name in options.get(flag, ())] for flag in ("-f", "--env-file"))
    chosen = FileOptions(
        profiles=frozenset(options.get("--profile", ())),
        environment=read_environment(env_files, environment or {}),
        compose_files=tuple(files),
        compose=ComposeOptions(name=options.get("-p", [""])[0], has_env_files=bool(env_files)),
    )
    return load_input(() if files else (str(directory),), chosen).given


def assert_same_as_compose(directory, *words, environment=None):
    config = compose_config(directory, *words, environment=environment)
    assert config is not None
    for section in ("volumes", "networks"):  # Compose spells out the default names
        for key, definition in config.get(section, {}).items():
            if definition["name"] == f"{config['name']}_{key}":
                del definition["name"]
    flat = directory.parent / "flat.yaml"
    flat.write_text(json.dumps(config))
    ours = load(directory, *words, environment=environment)
    assert meaning(ours) == meaning(load_path(flat, profiles=frozenset("*")))
    return {spec.id: spec for spec in ours.specs}


@pytest.fixture
def shop(tmp_path):
    return tmp_path / "shop"


def test_project_option_applies_only_to_unnamed_files_and_reports_it(shop):
    write_files(shop, {"compose.yaml": "name: file\n" + APP, "plain.yaml": APP, ".env": "COMPOSE_PROJECT_NAME=dot\n"})
    named = load_path(shop, project="flag")
    assert (named.specs[0].project, "--project" in {one.key for one in named.ignored}) == ("file", True)
    assert load_path(shop / "plain.yaml", project="flag").specs[0].project == "flag"


@pytest.mark.parametrize(
    ("name", "text", "services"),
    [
        ("prod.yaml", "services: {app: {user: prod}}", "one/app"),
        ("prod.yaml", "services: {app: {image: y}}", "one/app"),
        ("compose.override.yaml", "services: {b: {image: y}}", "one/app one/b"),
        ("other.yaml", "services: {b: {image: y}}", "one/app shop/b"),
        ("other.yaml", "name: two\n" + APP, "one/app two/app"),
        ("two/compose.yaml", APP, "one/app two/app"),
    ],
)
def test_second_path_is_merged_only_if_it_overrides_the_first(shop, name, text, services):
    write_files(shop, {"compose.yaml": "name: one\n" + APP, name: text})
    given = load_input((str(shop / "compose.yaml"), str(shop / name)), FileOptions()).given
    assert " ".join(spec.id for spec in given.specs) == services


def test_files_that_are_not_read_are_named(shop):
    files = {"compose.yaml": "services: {app: {image: x, user: '${U:-a}'}}", "compose.override.yaml": APP}
    write_files(shop, files | {".env": "U=b\n", "other.env": "", "docker-compose.yml": APP})
    assert "compose.override.yaml: not read" in load(shop, "-f", "compose.yaml").warnings[0]
    first, second = load(shop, "--env-file", "other.env").warnings
    assert (first.startswith(".env: not read"), second.startswith("docker-compose.yml: not read")) == (True, True)


@pytest.mark.parametrize(
    ("files", "where", "said"),
    [
        ({"compose.override.yaml": "services:\n  app:\n    user: []"}, ("compose.override.yaml", 3), "not a string"),
        ({"compose.yaml": "include: [a/b.yaml]", "a/b.yaml": "\nservices: {b: {}}"}, ("a/b.yaml", 2), "needs an image"),
        ({"compose.yaml": "include: [a.yaml]", "a.yaml": "\ninclude: [./compose.yaml]"}, ("compose.yaml", 1), "cycle"),
        ({"compose.yaml": APP + "include: [gone.yaml]"}, ("compose.yaml", 2), "does not exist"),
        ({"compose.yaml": APP + "include: ['oci://r/p:1']"}, ("compose.yaml", 2), "not a local file"),
        ({"compose.yaml": "services:\n  a: {image: x, extends: a}"}, ("compose.yaml", 2), "cycle"),
        ({"compose.yaml": "services:\n  a: {image: x, extends: b}"}, ("compose.yaml", 2), "does not exist"),
        (
            {
                "compose.yaml": "services: {a: {image: x, extends: {file: b.yaml, service: b}}}",
                "b.yaml": "services:\n  b: {extends: {file: compose.yaml, service: a}}",
            },
            ("compose.yaml", 1),
            "cycle",
        ),
    ],
)
def test_problem_names_the_file_and_line_that_it_is_in(shop, files, where, said):
    with pytest.raises(InvalidSpecError) as caught:
        load_path(write_files(shop, {"compose.yaml": APP} | files))
    assert [one for one in caught.value.problems if (one.file, one.line) == where and said in one.message]


def test_files_that_include_each_other_many_times_are_rejected_without_expanding(shop, monkeypatch):
    monkeypatch.setattr("orca.specs.budget.VALUES_MAX", 10_000)
    padding = json.dumps(list(range(100)))
    files = {f"{n}.yaml": f"include: [{n + 1}.yaml, {n + 1}.yaml]\nx-a: {padding}" for n in range(25)}
    with pytest.raises(InvalidSpecError, match="more than 10000 values"):
        load_path(write_files(shop, files | {"25.yaml": APP, "compose.yaml": "include: [0.yaml]"}))


def test_file_that_is_included_twice_counts_once(shop):
    files = {"compose.yaml": "include: [a.yaml, b.yaml]", "a.yaml": "include: [c.yaml]", "b.yaml": "include: [c.yaml]"}
    (spec,) = load_path(write_files(shop, files | {"c.yaml": "services: {c: {image: x, ports: ['80:80']}}"})).specs
    assert len(spec.ports) == 1


@pytest.mark.parametrize(
    "files",
    [
        {"compose.yaml": "include: [../outside/compose.yaml]"},
        {"compose.yaml": "include: [link/compose.yaml]"},
        {"compose.yaml": "include: [{path: a.yaml, project_directory: ../outside}]", "a.yaml": APP},
        {"compose.yaml": "include: [{path: a.yaml, env_file: link/.env}]", "a.yaml": APP},
        {"compose.yaml": "services: {a: {extends: {file: ../outside/compose.yaml, service: app}}}"},
        {"compose.yaml": "services: {a: {image: x, label_file: link/.env}}"},
        {".env": "COMPOSE_FILE=compose.yaml:../outside/compose.yaml", "compose.yaml": APP},
        {".env": "COMPOSE_FILE=link/compose.yaml"},
    ],
)
def test_pushed_project_cannot_read_outside_its_tree(shop, files):
    write_files(shop.parent / "outside", {"compose.yaml": APP, ".env": "A=1\n"})
    (write_files(shop, files) / "link").symlink_to("../outside")
    assert load_path(shop).specs
    with pytest.raises((InvalidSpecError, InvalidRequestError), match="points outside"):
        load_path(shop, is_foreign=True)


def test_missing_file_in_compose_file_is_named(shop):
    with pytest.raises(NotFoundError, match=r"gone\.yaml"):
        load_path(write_files(shop, {".env": "COMPOSE_FILE=compose.yaml:gone.yaml", "compose.yaml": APP}))


@pytest.mark.parametrize(
    ("rule", "labels"),
    [
        ("Host(`a.test`)", {"orca.domain": "a.test"}),
        (
            "(Host(`a.test`) || Host(`b.test`)) && PathPrefix(`/api`)",
            {"orca.domain": "a.test,b.test", "orca.path": "/api"},
        ),
        ("PathPrefix(`/api`)", {"orca.path": "/api"}),
        ("Host(`a.test`) || PathPrefix(`/api`)", {}),
        ("Host(`a.test`) && !PathPrefix(`/api`)", {}),
        ("HostRegexp(`.+`)", {}),
    ],
)
def test_traefik_rules_get_the_equivalent_labels_as_advice(rule, labels):
    def loaded(labels):
        service = {"image": "x", "expose": [80, 3000], "labels": labels}
        return load_text(json.dumps({"services": {"app": service}}), filename="compose.yaml")

    traefik = {"traefik.http.routers.r.rule": rule, "traefik.http.services.s.loadbalancer.server.port": "3000"}
    (advice,) = loaded(traefik).ignored
    suggested = dict(one.split(": ") for one in advice.message.split("`") if one.startswith("orca."))
    assert suggested == (labels and labels | {"orca.port": "3000"})
    assert {route.port for route in loaded(traefik | suggested).specs[0].routes} == ({3000} if labels else set())
