"""The definitions of the incident and question benchmarks load, and their service files parse."""

import re

import pytest

from orca.specs.text_loader import load_text
from simulations.bench.system.incidents.definition import SETS, load_set
from simulations.bench.system.incidents.images import REPOSITORY, SERVER_IMAGES
from simulations.bench.system.incidents.services import service_file
from simulations.bench.system.questions import scenario
from simulations.bench.system.questions.question import load_questions

SIZES = {"development": 22, "held_out": 22, "everyday": 8, "while_running": 8, "on_call": 20, "unseen": 30}


def check_services(project, services, images):
    known = {f"{REPOSITORY}/{image.tag}" for image in (*SERVER_IMAGES, *images)}
    for service in services:
        load_text(service_file(project, service, registry="registry.invalid", deadline="15s"), filename="service.toml")
        assert service["image"] in known or service["pull"] != "never"


@pytest.mark.parametrize("name", SETS)
def test_incidents_load_and_their_service_files_parse(name):
    incidents, images = load_set(name)
    assert (
        len({one.name for one in incidents}) == len({one.project for one in incidents}) == len(incidents) == SIZES[name]
    )
    for incident in incidents:
        check_services(incident.project, incident.baseline + incident.deployed, images)
        names = {service["name"] for service in incident.baseline}
        assert {incident.root, incident.affected or incident.root, *(incident.traffic or ())} <= names
        re.compile(incident.proof)
        re.compile(incident.forbidden)


@pytest.mark.parametrize("name", ["development", "held_out"])
def test_questions_load_and_reject_an_empty_answer(name):
    check_services(scenario.PROJECT, scenario.SERVICES, scenario.IMAGES)
    questions = load_questions(name)
    assert len(questions) == 20
    assert sum(bool(question.earlier) for question in questions) == 4
    assert all(question.problems({"statements": [{"text": ""}]}) for question in questions)


def test_unseen_sets_say_what_a_good_result_is():
    incidents, _ = load_set("unseen")
    assert all(incident.truth and incident.fixes for incident in incidents)

    questions = load_questions("unseen")
    assert len({question.text for question in questions}) == 30
    assert all(question.good for question in questions)
