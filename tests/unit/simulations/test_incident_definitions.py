"""The definitions of the incident, night and question benchmarks load, and their service files parse."""

import re

import pytest

from orca.specs.text_loader import load_text
from simulations.bench.system.incidents.catalog.incidents import IMAGES, INCIDENTS
from simulations.bench.system.incidents.images import REPOSITORY, SERVER_IMAGES
from simulations.bench.system.incidents.nights import apps as night_apps
from simulations.bench.system.incidents.nights.__main__ import NIGHTS
from simulations.bench.system.incidents.nights.definition import MORNING_S, PEOPLE, Action, Deploy
from simulations.bench.system.incidents.nights.nodes import NODES_MAX
from simulations.bench.system.incidents.nights.truth import contradictions
from simulations.bench.system.incidents.services import service_file
from simulations.bench.system.questions import scenario
from simulations.bench.system.questions.catalog import QUESTIONS


def check_services(project, services, images):
    known = {f"{REPOSITORY}/{image.tag}" for image in (*SERVER_IMAGES, *images)}
    for service in services:
        load_text(service_file(project, service, registry="registry.invalid", deadline="15s"), filename="service.toml")
        assert service["image"] in known or service["pull"] != "never"


def test_incidents_load_and_their_service_files_parse():
    names = {incident.name for incident in INCIDENTS}
    projects = {incident.project for incident in INCIDENTS}
    assert len(names) == len(projects) == len(INCIDENTS) == 40
    assert len({image.tag for image in IMAGES}) == len(IMAGES)

    for incident in INCIDENTS:
        check_services(incident.project, incident.baseline + incident.deployed, IMAGES)
        services = {service["name"] for service in incident.baseline}
        assert {incident.root, incident.affected or incident.root, *(incident.traffic or ())} <= services
        re.compile(incident.proof)


def test_questions_say_what_a_good_answer_is_and_their_scenario_parses():
    check_services(scenario.PROJECT, scenario.SERVICES, scenario.IMAGES)
    assert len({question.text for question in QUESTIONS}) == 30
    assert all(question.good for question in QUESTIONS)


def test_programs_of_the_incidents_and_the_nights_compile():
    for image in (*IMAGES, *night_apps.IMAGES):
        for path, text in image.files.items():
            if path.endswith(".py"):
                compile(text, f"{image.tag}/{path}", "exec")


def test_nights_include_a_quiet_one_a_crowded_one_and_clusters():
    assert len({night.name for night in NIGHTS}) == len(NIGHTS) == 10
    quiet, *ordinary, crowded = sorted(len(night.outages) for night in NIGHTS)
    assert quiet == 0
    assert all(1 <= count <= 5 for count in ordinary)
    assert crowded >= 7
    assert sum(night.nodes > 1 for night in NIGHTS) == 3


@pytest.mark.parametrize("night", NIGHTS, ids=lambda night: night.name)
def test_night_names_only_its_own_services_nodes_and_people(night):
    assert night.nodes <= NODES_MAX
    known = {*night.services, *(f"n{number + 1}" for number in range(night.nodes))}
    for project, tables in night.projects.items():
        check_services(project, tables, night_apps.IMAGES)
    for outage in night.outages:
        assert {outage.subject, *outage.affected} <= known
        assert outage.end is None or outage.begin.at_s < outage.end.at_s

    # The runner keeps the real time of a step under its planned one.
    assert len({step.at_s for step in night.script}) == len(night.script)
    for step in night.script:
        assert step.at_s < MORNING_S
        assert (step.by in PEOPLE) == isinstance(step.event, Action)
        if isinstance(step.event, Deploy):
            check_services(step.event.project, [step.event.table], night_apps.IMAGES)
        else:
            assert (getattr(step.event, "service", "") or step.event.node) in known


@pytest.mark.parametrize(
    ("ended_at_ms", "periods_ms", "count"),
    [
        (50_000, [(11_000, 52_000)], 0),
        (None, [(11_000, None)], 0),
        (50_000, [], 1),
        (None, [(11_000, 52_000)], 1),
        (50_000, [(11_000, 52_000), (150_000, 151_000)], 1),
        (50_000, [(11_000, None)], 2),
    ],
)
def test_failed_requests_must_agree_with_the_outages_of_a_night(ended_at_ms, periods_ms, count):
    outage = {"subject": "a/web", "affected": (), "began": {"at_ms": 10_000}}
    outage |= {"ended": {"at_ms": ended_at_ms}, "is_open": ended_at_ms is None}
    periods = [{"since_ms": since_ms, "until_ms": until_ms} for since_ms, until_ms in periods_ms]
    assert len(list(contradictions({"outages": [outage], "failed_requests": {"a/web": periods}}))) == count
