"""Projects of several files. Each must load exactly like the single file that `docker compose config` makes of it."""

import json
import os
import random

import pytest
from msgspec.structs import replace

from orca.cli.service_files import FileOptions, load_input, read_environment
from orca.errors import InvalidRequestError, InvalidSpecError, NotFoundError
from orca.specs.file_loader import ComposeOptions, load_path
from orca.specs.text_loader import load_text
from tests.docker_compose import compose_config, write_files

SEEDS = range(int(os.environ.get("ORCA_COMPOSE_SEEDS", "12")))
APP = "services: {app: {image: x}}\n"
DECLARED = """
volumes: {data: , other: }
networks: {front: , back: }
secrets: {one: {file: ./secret}, two: {file: ./secret}}
"""
CHOICES = {
    "command": ("[a, b]", "[c]", "d e"),
    "environment": ("[A=1, B]", "{A: '2', C: x}", "{B: , D: y}", "[C=3=4]"),
    "labels": ("[a=1, b]", "{a: '2', c: x}"),
    "env_file": ("a.env", "[b.env, a.env]", "[{path: ./b.env}]"),
    "ports": ("['8080:80']", "['8081:80', '53:53/udp']", "[{target: 80, published: '8080'}]"),
    "volumes": ("['data:/a']", "['other:/a', './x:/b']", "[{type: volume, source: data, target: /b}]", "['./y:/c']"),
    "networks": ("[front]", "{back: {aliases: [b]}}", "{back: {aliases: [b, c]}, front: }"),
    "depends_on": ("[db]", "{db: {condition: service_healthy}}"),
    "healthcheck": ("{test: [CMD, a], retries: 2}", "{test: b, interval: 3s}"),
    "logging": ("{driver: local, options: {max-file: '5'}}", "{options: {max-size: 2m}}", "{driver: json-file}"),
    "cap_add": ("[NET_ADMIN]", "[SYS_TIME, NET_ADMIN]"),
    "ulimits": ("{nofile: 100}", "{nofile: {soft: 1, hard: 2}, nproc: 5}"),
    "secrets": ("[one]", "[{source: two, target: /run/secrets/one}]", "[two]"),
    "extra_hosts": ("['a=10.0.0.1']", "{b: 10.0.0.2}"),
    "tmpfs": ("/t", "[/u, /t]"),
    "user": ("a", "b"),
    "deploy": ("{replicas: 1}", "{resources: {limits: {memory: 64m}}}", "{resources: {limits: {pids: 9}}}"),
    "build": (".", "{context: ./b, args: [X=1]}", "{context: ., args: {X: '2', Y: '3'}, target: t}"),
}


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


def body(rng, *, has_tags=True):
    def value(key):
        tag = rng.choice(("", "", "", "", "", "!override ", "!reset ")) if has_tags else ""
        return f"    {key}: {tag}{rng.choice(CHOICES[key])}\n"

    return "    image: x\n" + "".join(map(value, rng.sample(sorted(CHOICES), 12)))


@pytest.mark.compose
@pytest.mark.parametrize("seed", SEEDS)
def test_generated_overrides_extends_and_includes_merge_as_in_compose(shop, seed):
    rng = random.Random(seed)
    head = "services:\n  db: {image: x, healthcheck: {test: t}}\n  app:\n"
    base = f"services:\n  base:\n{body(rng, has_tags=False)}"
    layouts = (
        {"compose.yaml": head + body(rng, has_tags=False) + DECLARED, "compose.override.yaml": head + body(rng)},
        {
            "compose.yaml": f"{head}{body(rng)}    extends: {{file: sub/base.yaml, service: base}}\n{DECLARED}",
            "sub/base.yaml": base,
        },
        {
            "compose.yaml": "include: [{path: [sub/a.yaml, sub/b.yaml]}]\n",
            "sub/a.yaml": head + body(rng, has_tags=False) + DECLARED,
            "sub/b.yaml": head + body(rng),
        },
    )
    inputs = {f"{at}{name}": f"E={at}{name}\nA=file\n" for at in ("", "sub/") for name in ("a.env", "b.env", "secret")}
    write_files(shop, inputs | layouts[seed % 3])
    assert assert_same_as_compose(shop, environment={"B": "shell"}).keys() == {"shop/app", "shop/db"}


@pytest.mark.compose
def test_nested_includes_have_their_own_directory_and_variables(shop):
    files = {
        "compose.yaml": "include: [a/compose.yaml, {path: b/c.yaml, project_directory: a, env_file: b/vars}]\n" + APP,
        ".env": "OUTER=main\n",
        "a/.env": "OUTER=a\nINNER=a\n",
        "a/compose.yaml": "include: [../deep/er/c.yaml]\n"
        "services: {a: {build: {target: t}, environment: [INNER, 'V=$OUTER $INNER'], volumes: ['./d:/d']}}",
        "deep/er/c.yaml": "services: {deep: {extends: {file: ../base.yaml, service: two}}}",
        "deep/base.yaml": "services: {one: {build: ./one, user: $INNER}, two: {extends: one, volumes: ['..:/up']}}",
        "b/c.yaml": "services: {b: {image: x, user: $INNER, volumes: [{type: bind, source: e, target: /e}]}}",
        "b/vars": "INNER=b\n",
    }
    specs = assert_same_as_compose(write_files(shop, files))
    assert specs["shop/a"].env == {"INNER": "a", "V": "main a"}
    assert specs["shop/deep"].mounts[0].source == str(shop)


MORE = {"more.yaml": "services: {b: {image: x, profiles: [full], environment: {P: $COMPOSE_PROJECT_NAME}}}\n"}
SETTINGS = "COMPOSE_PROJECT_NAME=dot\nCOMPOSE_PROFILES=x, full\nCOMPOSE_FILE=compose.yaml:more.yaml\n"


@pytest.mark.compose
@pytest.mark.parametrize(
    ("files", "words", "environment", "services"),
    [
        ({".env": SETTINGS}, (), {}, "dot/app dot/b"),
        ({".env": SETTINGS}, ("-p", "flag"), {"COMPOSE_PROJECT_NAME": "shell"}, "flag/app flag/b"),
        ({".env": SETTINGS}, ("--profile", "other"), {"COMPOSE_PROJECT_NAME": "shell"}, "shell/app"),
        ({".env": SETTINGS}, ("-f", "compose.yaml"), {}, "dot/app"),
        ({".env": SETTINGS, "other.env": "A=1\n"}, ("--env-file", "other.env"), {}, "file/app"),
        ({".env": SETTINGS}, (), {"COMPOSE_DISABLE_ENV_FILE": "1"}, "file/app"),
        ({"compose.override.yml": "name: My_App\n"}, (), {}, "my-app/app"),
        ({"compose.override.yml": "name: over\n"}, ("-f", "compose.yaml"), {}, "file/app"),
        ({}, ("-f", "compose.yaml", "-f", "more.yaml", "--profile", "*"), {}, "file/app file/b"),
        ({}, (), {"COMPOSE_FILE": "compose.yaml;more.yaml", "COMPOSE_PATH_SEPARATOR": ";"}, "file/app"),
        ({"compose.yaml": f"\ufeff{APP}---\nservices: {{app: !reset , b: {{image: y}}}}\n"}, (), {}, "shop/b"),
    ],
)
def test_files_profiles_and_the_project_name_are_chosen_as_in_compose(shop, files, words, environment, services):
    write_files(shop, {"compose.yaml": "name: file\n" + APP} | MORE | files)
    assert " ".join(assert_same_as_compose(shop, *words, environment=environment)) == services


def test_project_is_only_for_files_without_a_name_and_says_so(shop):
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
def test_a_second_path_is_merged_only_if_it_overrides_the_first(shop, name, text, services):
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
def test_a_problem_names_the_file_and_line_that_it_is_in(shop, files, where, said):
    with pytest.raises(InvalidSpecError) as caught:
        load_path(write_files(shop, {"compose.yaml": APP} | files))
    assert [one for one in caught.value.problems if (one.file, one.line) == where and said in one.message]


def test_files_that_include_each_other_many_times_are_rejected_without_expanding(shop):
    padding = json.dumps(list(range(2000)))
    files = {f"{n}.yaml": f"include: [{n + 1}.yaml, {n + 1}.yaml]\nx-a: {padding}" for n in range(25)}
    with pytest.raises(InvalidSpecError, match="add more than"):
        load_path(write_files(shop, files | {"25.yaml": APP, "compose.yaml": "include: [0.yaml]"}))


def test_a_file_that_is_included_twice_counts_once(shop):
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
def test_a_pushed_project_cannot_read_outside_its_tree(shop, files):
    write_files(shop.parent / "outside", {"compose.yaml": APP, ".env": "A=1\n"})
    (write_files(shop, files) / "link").symlink_to("../outside")
    assert load_path(shop).specs
    with pytest.raises((InvalidSpecError, InvalidRequestError), match="points outside"):
        load_path(shop, is_foreign=True)


def test_a_missing_file_in_compose_file_is_named(shop):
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
