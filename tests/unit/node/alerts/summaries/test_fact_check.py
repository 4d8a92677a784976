"""Which sentences of a model's summary are shown."""

import pytest

from node.alerts.summaries.fact_check import checked_summary

API = "shop/api began to return errors at 23:41, and that ended after 12m."
DB = "shop/db was OOM-killed, because it exceeds its memory limit of 128 MiB."
DEPLOY = "shop/api was deployed by token:ci, at 23:40."
FACTS = (API, DB, DEPLOY)
WORDED_DB = "Shop/db has been OOM-killed due to exceeding its memory limit of 128 MiB."


@pytest.mark.parametrize(
    "response",
    [
        "At 23:41, shop/api began returning errors, which ended after 12 minutes.",
        "The shop/api service returned errors at 23:41. That ended after 12m.",
        f"shop/api returned errors at 23:41, and that ended after 12m, while {WORDED_DB}",
    ],
)
def test_model_may_reorder_split_and_join_facts(response):
    assert checked_summary(response, FACTS).startswith(response)


@pytest.mark.parametrize(
    "sentence",
    [
        pytest.param("shop/api returned errors at 23:41 due to a bug, and that ended after 12m.", id="new cause"),
        pytest.param(f"{API[:-1]}, because {DEPLOY}", id="cause from another fact"),
        pytest.param(f"{DEPLOY[:-1]}, so {API}", id="effect of another fact"),
        pytest.param("shop/api returned errors at 23:40, and that ended after 12m.", id="time of another fact"),
        pytest.param("shop/db returned errors at 23:41, and that ended after 12m.", id="subject of another fact"),
        pytest.param("shop/api returned errors at 23:41, and that ended after 12 hours.", id="other unit"),
        pytest.param("shop/api returned errors at 23:41, and that has not ended after 12m.", id="negation"),
        pytest.param("shop/api is currently returning errors.", id="end left out"),
        pytest.param("The shop returned errors at 23:41, and that ended after 12m.", id="garbled name"),
        pytest.param("Run `orca rm shop/api`.", id="advice"),
        pytest.param("All other services are healthy.", id="new claim"),
        pytest.param(API.replace("errors", "\x1b[2Jerrors"), id="control character"),
    ],
)
def test_sentence_that_says_anything_else_is_replaced_by_the_fact(sentence):
    assert checked_summary(f"{WORDED_DB} {sentence}", FACTS) == f"{API} {WORDED_DB} {DEPLOY}"


def test_markup_and_reasoning_are_removed():
    assert checked_summary(f"<think>A bug?</think>\n**Status note:**\n- {WORDED_DB}", [DB]) == WORDED_DB


@pytest.mark.parametrize("response", ["", "Everything is fine.", f"<think>{DB}"])
def test_response_without_any_fact_is_no_summary(response):
    assert checked_summary(response, FACTS) == ""
