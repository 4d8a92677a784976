"""The messages about updates, logs, health, firewalls and sessions, which `python -m tests.recorded` records."""

from msgspec.structs import replace

from node.api.caller import Caller
from node.api.dashboard.sessions import SessionAnswer, SessionQuestion
from node.cluster.secrets.log_secrets import FindRequest, FindResponse
from node.network import port_restrictions
from node.network.firewall.known_restrictions import KnownRestrictions, Restriction
from node.network.iptables.port_access import Condition, HostFilter, InputChain, Rule
from node.proxy.routing.drain_messages import NO_REPLICA, DrainRequest
from node.workloads.inspection.messages import FetchPages, Inspection, Page, Prepare, ReadDatabases, ReadLog
from orca.model.access.roles_and_ca_states import ApiRole
from orca.model.monitoring.doctor import ModelReport, NodeReport
from orca.model.nodes.facts import WITNESS_REFUSAL, ClosedPort
from orca.model.updates.findings import DatabaseFinding, Findings, PageFinding

ALLOCATION = "aaaaaaaaaaaa"


def update_messages():
    """Yield the kind, name and value of each request that the leader makes during an update, and of a response."""
    page = Page(address="shop.example/login", port=80, host="shop.example", path="/login", scheme="https", prefix=None)
    requests = (
        FetchPages(project="shop", after=41, allocation=ALLOCATION, pages=(page,)),
        ReadDatabases(project="shop", after=41, allocation=ALLOCATION, verifies=True),
        ReadLog(project="shop", after=41, allocation=ALLOCATION),
        Prepare(project="shop", after=41, needs_room=True),
    )
    for request in requests:
        yield "inspection_request", type(request).__name__, request

    database = DatabaseFinding(
        service="shop/db",
        is_readable=True,
        identity="7301",
        major=16,
        collations={"en_US.utf8": "2.36"},
        filled_tables=("orders",),
        empty_tables=("refunds",),
        is_verified=True,
    )
    findings = Findings(
        pages={page.address: PageFinding(status=200, location="/welcome")},
        databases={"shop/db": database, "cache.sqlite": DatabaseFinding(damage="a page is missing")},
    )
    yield "inspection_result", "findings", Inspection(findings=findings, lines=("migration failed",))
    yield "farewell", "catch up", DrainRequest(allocation=NO_REPLICA, timeout_s=30.0, after=41)


def log_messages():
    """Yield a worker's question where its log has secrets, and the response."""
    yield "log_secrets_request", "find", FindRequest(project="shop", revision=41, text="GET /hooks/token\n")
    yield "log_secrets_response", "spans", FindResponse(spans=[(11, 16)])


def role_and_health_facts(facts):
    """Yield what a node with `facts` publishes as a witness and as a leader that has problems, and its report."""
    yield "node_fact", "witness", replace(facts, is_witness=True, accepts_work=False, refusal=WITNESS_REFUSAL)

    sick = replace(
        facts,
        voters=("n-1", "n-2", "n-3"),
        unready={"shop": "it lacks an image"},
        closed_ports=(ClosedPort(port=6379, reason="INPUT admits too many clients", fix="add a rule"),),
        hold_problem="iptables has failed",
        unheld_networks={"shop_default": "it has no bridge"},
        failed_links=("n-2",),
        disk_problem="the disk is full",
        witness_problem="it has replicas",
    )
    yield "node_fact", "sick", sick

    model = ModelReport(file="/models/tiny.gguf", problem="the model process exited on signal SIGILL", is_fault=True)
    report = NodeReport(node=facts.id, name=facts.name, version=facts.version, at_ms=1, model=model)
    yield "doctor", "failing model", report


def firewall_messages():
    """Yield an exchange of the rules that restrict published ports. A node also stores `known` in that form."""
    rule = Rule(conditions=(Condition("-s", "192.0.2.0/24", is_negated=True),), target="DROP", is_goto=False)
    rules = HostFilter(
        name="one",
        listing="-A DOCKER-USER ! -s 192.0.2.0/24 -j DROP",
        interfaces=("eth0",),
        container_networks=("172.17.0.0/16",),
        native_chains=(InputChain(table="inet filter", name="input", drops=True, rules={"input": [rule]}),),
    )
    restriction = Restriction(node="n-1", version=4, rules=rules, ports=(6379,), revision=7, serial=2)
    known = KnownRestrictions(entries={"n-1/4": restriction}, is_complete=True)
    yield "firewall_request", "rules", port_restrictions._Request(known, version=4)
    yield "firewall_response", "rules", port_restrictions._Response(known, rules)


def session_messages():
    """Yield the lookup of a dashboard session at the node that has issued it."""
    caller = Caller(actor="token:ci", origin="203.0.113.7", role=ApiRole.DEPLOYER, projects=("shop",), token="t1")
    yield "session_question", "sign out", SessionQuestion(key=b"h" * 32, ends=True)
    yield "session_answer", "found", SessionAnswer(caller=caller, ttl_s=600.0)
