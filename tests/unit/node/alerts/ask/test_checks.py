"""A question finds the thing that it asks about, and the answer checks that thing."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from node.alerts.ask.answer_builder import answer
from node.alerts.ask.fact_types import Facts
from node.alerts.ask.follow_up import parse_conversation
from node.alerts.ask.question_parser import parse_question
from node.alerts.ask.subjects import KnownNames
from node.alerts.ask.topics import Topic
from node.alerts.rule_engine import evaluate
from orca.model.access.api_tokens_and_audit import AuditReply, AuditView
from orca.model.backups.views import BackupsReply, BackupView
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.events import EventKind, Severity
from orca.model.ingress.certificates import CertificatesReply, CertificateView
from orca.model.ingress.routes import RoutesReply, RouteView
from orca.model.monitoring.doctor import DoctorReply, NodeExamination, NodeReport
from orca.model.nodes.disk_usage import DiskView
from orca.model.nodes.loss import NodeLoss, NodeLossReply
from orca.model.nodes.members import MemberState, MemberView
from orca.model.nodes.quorum import QuorumRole
from orca.model.postgres import PostgresView
from orca.model.replicas.allocation import Phase
from orca.model.secrets.views import SecretView
from orca.model.spec.service import ContainerImage, RouteSpec, ScheduleSpec, ServiceSpec
from tests.support.orca.commands.views import NODE, NOW_MS, OBSERVATION, allocation_view, service
from tests.unit.node.alerts.ask.test_answer_builder import event, sentences

HOUR_MS = 3_600_000
NIGHTLY = ScheduleSpec(cron="0 3 * * *")


def deployed(name, image="built:latest", env=None, **fields):
    view = service(name, allocation_view(name, ready=True), **fields)
    source = ContainerImage(image=image)
    return view, ServiceSpec(name=view.name, project=view.project, source=source, env=env or {}, schedule=view.schedule)


READ_ONLY = PostgresView(primary=NODE, epoch=1, members=(), accepts_writes=False, can_fail_over=False, problem="alone")
VIEWS, SPECS = zip(
    deployed("shop/main", "postgres:17", postgres=READ_ONLY),
    deployed("shop/web", env={"URL": "postgres://u:p@main/shop"}, routes=(RouteSpec(domain="shop.example"),)),
    deployed("shop/report", "postgres:17", schedule=NIGHTLY),
    deployed("shop/metrics", "postgres-exporter:1"),
    deployed("shop/sessions", "valkey/valkey:8"),
    deployed("shop/cache-warmer"),
    deployed("blog/store", image_volumes=("/var/lib/mysql",)),
    deployed("blog/web"),
    deployed("crm/records"),
    deployed("crm/api", env={"DB_HOST": "records"}),
    strict=True,
)
RUN = "shop/report-202311140300"
FACTS = Facts(
    now_ms=NOW_MS,
    services=(*VIEWS, service(RUN, allocation_view(RUN, phase=Phase.FAILED, exit_code=3), is_job=True)),
    specs={one.id: one for one in SPECS},
    members=tuple(
        MemberView(name=name, id=node, address="a:1", state=MemberState.ALIVE, state_age_ms=0)
        for name, node in (("n1", NODE), ("n2", "n-2"))
    ),
    secrets=(
        SecretView(
            id="shop/KEY_ID",
            version=1,
            created_at_ms=0,
            updated_at_ms=NOW_MS - HOUR_MS,
            updated_by="ann",
            users=("shop/web",),
        ),
    ),
)
KNOWN = KnownNames(
    services=FACTS.services,
    specs=FACTS.specs,
    nodes={"n1": NODE, "n2": "n-2"},
    secrets=("shop/KEY_ID",),
    removed=("shop/mailer",),
)


def said(text, **facts):
    return sentences(answer(text, parse_question(text, KNOWN), replace(FACTS, **facts), OBSERVATION))


@pytest.mark.parametrize(
    ("text", "services"),
    [
        ("is the database ok?", "shop/main blog/store crm/records"),
        ("are our databases up", "shop/main blog/store crm/records"),
        ("is the databse of blog up", "blog/store"),
        ("how is shop's DB doing", "shop/main"),
        ("is the postgres database ok", "shop/main"),
        ("is mariadb running", "blog/store"),
        ("is api's database ok", "crm/api crm/records"),
        ("is the cache fine", "shop/sessions"),
        ("is web in project blog ok", "blog/web"),
        ("is https://shop.example/cart up?", "shop/web"),
    ],
)
def test_description_finds_its_services(text, services):
    found = parse_question(text, KNOWN)
    assert (found.services, found.unknown, found.left_out) == (tuple(services.split()), (), ())


@pytest.mark.parametrize("text", ["is blog's cache ok", "kafka healthy?", "is other.example up", "is n3 ok"])
def test_thing_that_does_not_exist_gets_no_answer(text):
    assert parse_question(text, KNOWN).unknown


PHRASINGS = {
    Topic.CHANGES: "what changed before api crashed|any recent changes?|did anything change overnight|"
    "was anything deployed today|has anyone touched the secrets|did we roll back|was api scaled|did a node join|"
    "what's new|when was KEY_ID rotated|what config changed this week|recent deploys|what did we ship yesterday|"
    "were any nodes removed|anything different since yesterday|did the database change|what got restarted today",
    Topic.AUTHOR: "who drained n2|who set KEY_ID|who rolled api back|who removed mailer|who made the last change",
    Topic.BACKUPS: "are backups working|when was the last backup|did last night's backup fail|is our data safe|"
    "is the database backed up|can we restore the db|did the nightly backup run",
    Topic.SPACE: "is the disk ok|is n2 running out of space|is the database's disk full|is n1 full|disk usage",
    Topic.CERTIFICATES: "is the cert for shop.example valid|does https work|did the certificate renew",
    Topic.DOMAINS: "is dns ok|is the domain working|is the load balancer up|does shop.example resolve",
    Topic.JOBS: "did the cron job run|any failed jobs|when is the next run of report|did the nightly job succeed",
    Topic.REPLICATION: "which node is the primary|is the standby behind|any replication lag|can postgres fail over",
    Topic.NETWORK: "is the tunnel up|can the nodes reach each other|any network problems|can n1 reach n2",
    Topic.RUNTIME: "is docker running on n2|is the docker daemon ok",
    Topic.TOLERANCE: "what happens if n2 dies|can I reboot n1|is it safe to reboot n2|"
    "is it safe to restart n2?|can I drain n2|may we shut n2 down|can I shut down n2|ok to power off n1?|"
    "what if I stop n2|can we afford to lose n2|can n2 be restarted|is n2 safe to reboot|should I restart n2|"
    "can I take n2 offline for maintenance|what would break if n2 went down|is it safe to restart a node|"
    "I need to upgrade n2|what is the impact of draining n2|can we run without n2|can I restart the leader",
    Topic.VERSION: "which docker image does api use",
    Topic.RESTARTS: "did api get oom killed|has api restarted",
    Topic.DOWN: "api cannot connect to the database|why is api not returning data, is it broken",
}


@pytest.mark.parametrize(
    ("topic", "text"), [(key, one) for key, texts in PHRASINGS.items() for one in texts.split("|")]
)
def test_phrasing_selects_its_check(topic, text):
    found = parse_question(text, KNOWN)
    assert (topic in found.topics, found.unknown) == (True, ()), found


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("is the database ok", "does not accept writes"),
        ("is shop/web ok", "uses shop/main, which is degraded"),
        ("is report ok", "failed with exit code 3"),
        ("is everything ok", "failed with exit code 3"),
        ("is mailer ok", "no longer deployed"),
        ("are payments working", "does not know “payments”"),
        ("is api's smtp relay ok", "does not know “smtp, relay”"),
        ("are disks and backups ok", "The last backup failed: denied"),
        ("are disks and backups ok", "n1 has only 3% of its disk space free"),
        ("is the disk of n2 ok", "Not checked: the disk of n2"),
        ("is shop.example ok", "expired 1h ago"),
        ("is shop/web up", "under maintenance"),
        ("are the volumes ok", "Not checked: volumes"),
    ],
)
def test_problem_is_found_without_an_alert(text, expected):
    disks = (DiskView(path="/var/lib/docker", free_bytes=3, total_bytes=100),)
    examined = NodeExamination(
        node=NODE, name="n1", report=NodeReport(node=NODE, name="n1", version="", at_ms=0, disks=disks)
    )
    backup = BackupView(made_at_ms=NOW_MS - HOUR_MS, node="n1", place="/b", size_bytes=1)
    expired = CertificateView(domain="shop.example", until_ms=NOW_MS - HOUR_MS)
    route = RouteView(domain="shop.example", path="/", service="shop/web", state="under maintenance by ann")
    assert expected in said(
        text,
        doctor=DoctorReply(observation=OBSERVATION, nodes=(examined,), findings=(), outlook=()),
        backups=BackupsReply(observation=OBSERVATION, every_s=60, backups=(backup,), failure="denied"),
        certificates=CertificatesReply(observation=OBSERVATION, certificates=(expired,)),
        routes=RoutesReply(observation=OBSERVATION, routes=(route,)),
    )


@pytest.mark.parametrize(
    "text",
    [
        "why did n2 restart",
        "can you tell me who drained n2",
        "has n2 restarted",
        "is n2 ok after the reboot of n1",
        "can I restart api on n2",
        "can n2 pull images",
        "is it safe to restart api",
    ],
)
def test_question_about_the_past_or_a_service_predicts_no_loss(text):
    assert parse_question(text, KNOWN).topic is not Topic.TOLERANCE


def loss_facts(*alive):
    members = tuple(
        SimpleNamespace(name=name, role=QuorumRole.VOTER if name != "n1" else QuorumRole.LEADER)
        for name in ("n1", "n2", "n3")
    )
    holds = {"severity": Severity.INFO, "summary": "it depends", "has_room": True, "down_s": 0, "impacts": ()}
    losses = [
        NodeLoss(node=name, name=name, is_alive=name in alive, keeps_quorum=len({*alive} - {name}) > 1, **holds)
        for name in ("n1", "n2", "n3")
    ]
    return {
        "quorum": SimpleNamespace(members=members, voters_alive=len(alive)),
        "loss": NodeLossReply(observation=OBSERVATION, nodes=tuple(losses)),
    }


@pytest.mark.parametrize(
    ("text", "alive", "verdict"),
    [
        ("is it safe to restart n2?", "n1 n2", "Not safe: 2 of 3 voters are up, and without n2"),
        ("is it safe to restart n2?", "n1 n2 n3", "The cluster keeps its quorum if 1 of its 3 voters fails."),
        ("can I reboot n1 and n2", "n1 n2 n3", "Not safe: 3 of 3 voters are up, and without n1, n2"),
        ("n1 is down, can I drain n2?", "n2 n3", "Not safe: 2 of 3 voters are up, and without n2"),
        ("can I restart a node", "n1 n2", "The cluster cannot spare a voter: 2 of 3 voters are up"),
    ],
)
def test_taking_a_node_away_is_answered_with_the_quorum_first(text, alive, verdict):
    reply = answer(text, parse_question(text, KNOWN), replace(FACTS, **loss_facts(*alive.split())), OBSERVATION)
    assert reply.statements[0].text.startswith(verdict)
    assert "Every service keeps running while n2 is away." in sentences(reply)
    assert reply.left_out == ()


def test_follow_up_can_ask_about_restarting_the_node():
    found = parse_conversation(["is n2 ok"], "is it safe to restart it?", KNOWN)
    assert (found.topic, found.nodes) == (Topic.TOLERANCE, ("n2",))


@pytest.mark.parametrize(
    ("text", "ignored"),
    [
        ("is it ok now", ()),
        ("which image did api use yesterday", ("yesterday",)),
        ("is it safe to restart api", ("is it safe",)),
        ("why is api slow in norway, and which port does it use", ("norway",)),
        ("are disks and backups ok", ()),
        ("why is api slow and crashing today?", ()),
        ("what changed, and who did it?", ()),
        ("ok, where do api and records run?", ()),
    ],
)
def test_answer_names_the_part_of_the_question_that_it_ignores(text, ignored):
    assert answer(text, parse_question(text, KNOWN), FACTS, OBSERVATION).left_out == ignored


@pytest.mark.parametrize(
    ("text", "topics"),
    [
        ("where does api run and why is it slow?", (Topic.SLOW, Topic.WHERE)),
        ("Show the logs of api. Who deployed it?", (Topic.AUTHOR, Topic.LOGS)),
        ("why is api slow, and which port does it use", (Topic.SLOW, Topic.ADDRESS)),
        ("ok, where do api and records run?", (Topic.WHERE,)),
    ],
)
def test_every_clause_is_answered(text, topics):
    assert parse_question(text, KNOWN).topics == topics


def test_changes_have_author_and_time_once_each_and_can_be_narrowed():
    def revision(number, hours, cause, *fields):
        made = {"created_at_ms": NOW_MS - hours * HOUR_MS, "author": "bob", "cause": cause, "fields": fields}
        return RevisionView(revision=number, workload="", replicas=1, is_current=False, **made)

    drained = AuditView(
        index=1, at_ms=NOW_MS - 3 * HOUR_MS, actor="eve", origin="", action="drain_node", subject="n-2", result="ok"
    )
    facts = {
        "events": (
            event(EventKind.SERVICE_SCALED, 7200, "shop/web was scaled by bob", service="shop/web", revision=3),
            event(EventKind.SERVICE_DEPLOYED, 60, f"{RUN} was deployed by schedule", service=RUN),
        ),
        "revisions": {
            "shop/web": (
                revision(3, 2, "scale", FieldChange(key="replicas", before="2", after="5")),
                revision(2, 48, "rollback to 1"),
            )
        },
        "audit": AuditReply(
            observation=OBSERVATION, records=(drained, replace(drained, actor="joe", result="forbidden"))
        ),
    }
    secret, scaled, node = said("what changed?", **facts).splitlines()
    assert secret == "The secret shop/KEY_ID was set by ann, 1h ago."
    assert scaled == "shop/web was scaled by bob, 2h ago. Revision 3 of shop/web changed replicas from 2 to 5."
    assert node == "n2 was drained by eve, 3h ago." == said("what changed on n2", **facts)
    assert said("who changed the secrets of shop/web", **facts) == secret
    assert said("any rollbacks today", **facts).splitlines() == [
        "No rollbacks are recorded for the cluster in the last 1d.",
        "Revision 2 of shop/web (rollback to 1) was made by bob, 2d ago.",
    ]
    assert "earlier changes may be missing" in said("what changed", events_from_ms=NOW_MS - HOUR_MS)


@pytest.mark.parametrize(("node", "affected"), [("n2", ("blog/web",)), ("n1", ())])
def test_answer_includes_the_alert_of_a_node_that_breaks_or_runs_the_service(node, affected):
    failed = event(EventKind.MEMBER_FAILED, 60, f"{node} (b:1) failed", service=None)
    (alert,) = evaluate((failed,), NOW_MS, {}, frozenset({node}))
    for text in ("is blog/web ok", "which image does blog/web run"):
        assert alert.headline in said(text, alerts=(replace(alert, affected=affected),))
