"""Interpolation, env files and scalars, compared with `docker compose config` on generated input."""

import json
import os
import random

import pytest

from orca.cli.services.secret_import import read_secrets
from orca.errors import InvalidRequestError, InvalidSpecError
from orca.specs.file_loader import load_path
from tests.support.docker_compose import compose_config, write_files

pytestmark = pytest.mark.long

SEEDS = range(int(os.environ.get("ORCA_COMPOSE_SEEDS", "12")))
SHELL = {"SET": "shell", "EMPTY": "", "TRICKY": "a$b ${SET} 'c' #d"}
NAMES = ("SET", "EMPTY", "TRICKY", "UNSET", "A", "B", "C_1")
TEXT = ("x", "é", " ", "#", " #", ":", "=", "-", "+", "?", "/", "$$", "$1", "$ ", "$(", '{"k":1}', "{a}", "\t")
ESCAPES = (r"\n", r"\t", r"\\", r"\$", r"\"", r"\'", r"\q", r"\a", r"\c", r"\0101", r"\01", "\n", "\r\n")
ENDS_A_LINE = ("#", " #", r"\n", "\n", "\r\n")
BROKEN = ("${", "${}", "${1}", "${A:}", "${A b}", "${A:-", "}", "{", "{}", "'", '"', "\\", "${UNSET?no}", "${EMPTY:?}")


def template(rng, pieces=TEXT, depth=0):
    def piece():
        name, kind = rng.choice(NAMES), rng.random()
        if kind < 0.55 or depth > 1:
            return rng.choice([one for one in pieces if not depth or one not in ENDS_A_LINE])
        if kind < 0.7:
            return rng.choice((f"${name}.", f"${{{name}}}", "${SET:?needed}", "${EMPTY?needed}"))
        return f"${{{name}{rng.choice((':-', '-', ':+', '+'))}{template(rng, pieces, depth + 1)}}}"

    return "".join(piece() for _ in range(rng.randrange(5)))


def env_file(rng, names, extra=()):
    def line(name):
        head = rng.choice(("", "", " ", "export ")) + name + rng.choice(("=", "=", " = ", ": "))
        single, double = (template(rng, [one for one in TEXT if '"' not in one] + [*ESCAPES, *extra]) for _ in "12")
        forms = (f"{head}'{single}'", f'{head}"{double}"', f'{head}"{double}" # note', name, "# comment", "")
        return rng.choice((*forms, *[head + template(rng, (*TEXT, r"\n", *extra))] * 4))

    ending = rng.choice(("\n", "\r\n"))
    return rng.choice(("", "\ufeff")) + "".join(line(name) + ending for name in names)


def environments(directory):
    """The environment of service `app` according to Orca and to Compose; None where the project is rejected."""
    try:
        ours = load_path(directory, environment=SHELL).specs[0].env
    except InvalidSpecError:
        ours = None
    config = compose_config(directory, environment=SHELL)
    if config is None:
        return ours, None
    theirs = config["services"]["app"].get("environment", {})
    return ours, {name: value.replace("$$", "$") for name, value in theirs.items() if value is not None}


def project(environment, env_files=()):
    return json.dumps({"services": {"app": {"image": "x", "environment": environment, "env_file": env_files}}})


@pytest.mark.compose
@pytest.mark.parametrize("seed", SEEDS)
def test_valid_values_agree_with_compose(tmp_path, seed):
    rng = random.Random(seed)
    own = {f"V{index}": template(rng) for index in range(60)} | {rng.choice(NAMES): rng.choice((None, "own"))}
    names = [[rng.choice((*NAMES, f"F{index}", f"F{index}", f"F{index}")) for index in range(60)] for _ in "12"]
    files = {
        ".env": env_file(rng, rng.choices(NAMES[:-1], k=3)),
        "a.env": env_file(rng, names[0]),
        "b.env": env_file(rng, names[1]),
        "raw.env": "".join(f"R{index}={template(rng, (*TEXT, *BROKEN))}\n" for index in range(20)),
        "compose.yaml": project(own, ["a.env", "b.env", {"path": "raw.env", "format": "raw"}]),
    }
    ours, theirs = environments(write_files(tmp_path, files))
    assert len(theirs) > 80
    assert ours == theirs


@pytest.mark.compose
@pytest.mark.parametrize("seed", SEEDS)
def test_doubtful_values_are_rejected_or_read_as_by_compose(tmp_path, seed):
    rng = random.Random(seed)
    for files in (
        {"compose.yaml": project({"V": template(rng, (*TEXT, *BROKEN))})},
        {"compose.yaml": project({}, ["a.env"]), "a.env": env_file(rng, "AB", BROKEN)},
    ):
        ours, theirs = environments(write_files(tmp_path, files))
        assert ours == theirs, files


@pytest.mark.compose
def test_unquoted_scalars_are_rewritten_as_by_compose_with_a_warning(tmp_path):
    scalars = (
        "yes no on Off true True FALSE tRue 0 -0 +1 007 0123 089 0o17 0x1F 0b11 1_000 1.10 1.0 .5 5. -1.50 1e3 1E-7 "
        "0.0001 0.00001 123456.5 1234567.5 -0.0 1e20 1e21 12345678901234567890 123456789012345678901234 1.2.3 10:30 "
        "1e 0x _1 '1.10' \"007\" ${UNSET:-1.10} 1e999"
    )
    lines = "".join(f"      V{index}: {text}\n" for index, text in enumerate(scalars.split()))
    write_files(tmp_path, {"compose.yaml": f"services:\n  app:\n    image: x\n    environment:\n{lines}"})
    ours, theirs = environments(tmp_path)
    assert ours == theirs
    warned = {one.key.rpartition(".")[2] for one in load_path(tmp_path).ignored}
    written = {f"V{index}": text for index, text in enumerate(scalars.split()) if text[0] not in "'\"$"}
    assert warned == {name for name, text in written.items() if ours[name] != text}


def test_hashes_later_definitions_and_references_across_files(tmp_path):
    files = {
        ".env": 'J={"b":2}\n',
        "a.env": "COLOR=#ff0000\nPASSWORD=#abc123\nH=first\nH=second\nURL=${H}/x\nCUT=pass$word9\n",
        "b.env": "CHAIN=${H}\n",
        "compose.yaml": project({"JSON": '${J:-{"a":1}}'}, ["a.env", "b.env"]),
    }
    loaded = load_path(write_files(tmp_path, files))
    expected = {"COLOR": "#ff0000", "PASSWORD": "#abc123", "H": "second", "URL": "second/x", "CHAIN": "second"}
    assert loaded.specs[0].env == expected | {"JSON": '{"b":2}', "CUT": "pass"}
    assert ["word9" in one.message for one in loaded.ignored] == [True]


@pytest.mark.parametrize(
    ("text", "stored", "warns"),
    [
        ("A=#abc123", "#abc123", False),
        ("\ufeffA=é\r\n", "é", False),
        ("A='x $y #z \\n'", "x $y #z \\n", False),
        ('A="two\nlines"', "two\nlines", False),
        ("A=5$", "5$", False),
        ("A=pass$word9", "pass$word9", True),
        ("A=pass$$word9", "pass$word9", True),
        ("A=pass #word9", "pass", True),
        ('A="pass\\tword9"', "pass\tword9", True),
        ("B=1\nA=word9$B", "word91", True),
        ("A=${B:-word9}", "word9", True),
        ("A=word9\nA=2", "2", True),
        ("A=word9\nA\n", "word9", True),
    ],
)
def test_imported_secret_is_stored_as_written_or_with_a_warning(tmp_path, text, stored, warns):
    values, warnings = read_secrets(str(write_files(tmp_path, {"s.env": text}) / "s.env"))
    assert (values["A"].decode(), bool(warnings)) == (stored, warns)
    assert not any("word9" in one for one in warnings)


@pytest.mark.parametrize("text", ["A=1\nB=pass${word9", "A=1\nB='word9", "A=1\nB=${word9:?x}", "A=1\nB='x'word9 y"])
def test_unreadable_secret_is_an_error_with_its_line_but_not_its_value(tmp_path, text):
    with pytest.raises(InvalidRequestError, match=r"s\.env:2: ") as caught:
        read_secrets(str(write_files(tmp_path, {"s.env": text}) / "s.env"))
    assert "word9" not in caught.value.message
