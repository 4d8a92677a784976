"""Projects of several files. Each must load exactly like the single file that `docker compose config` makes of it."""

import os
import random

import pytest

from tests.support.docker_compose import write_files
from tests.unit.orca.specs.compose.test_loading import APP, assert_same_as_compose, shop

__all__ = ["shop"]

SEEDS = range(int(os.environ.get("ORCA_COMPOSE_SEEDS", "12")))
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
