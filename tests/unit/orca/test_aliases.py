"""Standard spellings of keys and flags, and the older spellings that still work."""

from typing import Any

import asyncclick as click
import pytest

from orca.cli.parser_and_dispatch import Invocation, make_group, run_without_loop
from orca.cli.services.quotas import _request
from orca.config import decode_config
from orca.errors import InvalidConfigError, InvalidRequestError, InvalidSpecError
from orca.specs.alert_file import load_alert_rules
from orca.specs.text_loader import load_text

SERVICE = '[[service]]\nname = "web"\nimage = "web:1"\nreplicas = 4\n'
KEYS = [
    (SERVICE + '[service.deploy]\nstrategy = "canary"\n', "canary_replicas", "canary_copies"),
    (SERVICE + "[service.ingress]\n", "replica_requests_max", "copy_max"),
    (SERVICE + "[service.placement]\n", "replicas_per_node_max", "copies_per_node_max"),
    (SERVICE + "[service.ingress]\n", "forward_auth", "ask"),
    ('[[alert]]\nname = "slow"\nmetric = "error_share"\nabove = 0.5\n', "resolve_after", "calm"),
]
FLAGS = [
    (["quota", "set", "shop"], "--replicas", "--copies", ["3"]),
    (["events"], "--local", "--here", []),
    (["deploy", "."], "--lock-id", "--under", ["abc"]),
]


def load(text: str) -> Any:
    if text.startswith("[[alert]]"):
        return load_alert_rules(text, "alerts.toml")
    return load_text(text, filename="service.toml", read_file=lambda _: b"", directory="/srv").specs


def parse(*args: str) -> Invocation:
    return run_without_loop(make_group().main(list(args), prog_name="orca", standalone_mode=False))


@pytest.mark.parametrize(("head", "standard", "older"), KEYS)
def test_both_spellings_of_a_key_give_the_same_result(head, standard, older):
    value = '"http://auth/verify"' if older == "ask" else 2
    assert load(f"{head}{standard} = {value}") == load(f"{head}{older} = {value}") != load(head)


@pytest.mark.parametrize(("head", "standard", "older"), KEYS)
def test_giving_both_spellings_of_a_key_is_an_error(head, standard, older):
    with pytest.raises(InvalidSpecError) as caught:
        load(f"{head}{older} = 2\n{standard} = 2")
    assert any(f"{standard} and {older}" in problem.message for problem in caught.value.problems)


@pytest.mark.parametrize("value", ["-1", "true", '"x"'])
@pytest.mark.parametrize(("head", "key"), [(head, key) for head, *keys in KEYS for key in keys])
def test_invalid_value_names_the_key_as_written(head, key, value):
    with pytest.raises(InvalidSpecError) as caught:
        load(f"{head}{key} = {value}")
    (problem,) = caught.value.problems
    assert problem.key.endswith(f".{key}")


@pytest.mark.parametrize(("head", "standard", "older"), KEYS)
def test_hints_list_only_the_standard_key(head, standard, older):
    with pytest.raises(InvalidSpecError) as caught:
        load(f"{head}unknown = 1")
    allowed = caught.value.problems[0].allowed.split(", ")
    assert standard in allowed
    assert older not in allowed


@pytest.mark.parametrize("table", ["summary", "prose"])
def test_summary_table_has_two_names(table):
    config = decode_config(f'[ai.{table}]\nurl = "http://127.0.0.1/v1"\nmodel = "m"'.encode(), filename="c.toml")
    assert config.ai.prose.model == "m"
    for line in ("timeout_s = 0", "url = 1", "unknown = 1"):
        with pytest.raises(InvalidConfigError, match=rf"ai\.{table}") as caught:
            decode_config(f"[ai.{table}]\n{line}".encode(), filename="c.toml")
        assert ("prose" if table == "summary" else "summary") not in str(caught.value)


def test_giving_both_summary_tables_is_an_error():
    with pytest.raises(InvalidConfigError, match=r"\[ai.summary\] and \[ai.prose\]"):
        decode_config(b"[ai.summary]\n[ai.prose]\n", filename="c.toml")


@pytest.mark.parametrize(("command", "standard", "older", "value"), FLAGS)
def test_flag_has_two_spellings_and_help_shows_one(command, standard, older, value, capsys):
    given = parse(*command, standard, *value).perform.keywords
    assert given == parse(*command, older, *value).perform.keywords != parse(*command).perform.keywords
    with pytest.raises(click.UsageError, match=f"{standard} and {older}"):
        parse(*command, standard, *value, older, *value)
    parse(*command, "--help")
    shown = capsys.readouterr().out
    assert standard in shown
    assert older not in shown


@pytest.mark.parametrize("flag", ["--replicas", "--copies"])
def test_invalid_quota_names_the_flag_as_written(flag):
    invocation = parse("quota", "set", "shop", flag, "many")
    with pytest.raises(InvalidRequestError, match=f"{flag} many"):
        _request(invocation.perform.keywords, invocation.session)
