"""The nights on a cluster. People and clients use n1, which never fails."""

from simulations.bench.system.incidents.nights.apps import FAILS_REQUESTS, HARMLESS, web
from simulations.bench.system.incidents.nights.definition import Drain, Fault, KillNode, Night, Outage, StartNode, Step
from simulations.bench.system.incidents.nights.single_node import BAD_RELEASE, GOOD_RELEASE
from simulations.bench.system.incidents.nights.steps import (
    acknowledges,
    breaks,
    command,
    deploys,
    recovers,
    scales,
    silences,
)

ON_N1 = {"node": "n1"}


def preferring(node):
    return {"prefer": [f"name == {node}"], "rebalance": False}


NIGHTS = (
    Night(
        name="night-08",
        nodes=3,
        projects={
            "library": (web("loans", placement={"node": "n3"}), web("catalog", placement=ON_N1)),
            "events": (web("signup", placement={"node": "n2"}),),
        },
        outages=(
            Outage(
                "n3",
                Step(15, KillNode("n3"), "n3 loses power. library/loans may run only there, so it is down."),
                Step(80, StartNode("n3"), "n3 returns by itself, and library/loans starts again."),
                affected=("library/loans",),
            ),
            Outage(
                "events/signup",
                deploys(120, "ci", "events", web("signup", FAILS_REQUESTS, placement={"node": "n2"}), BAD_RELEASE),
            ),
        ),
        other_steps=(scales(105, "developer", "library/catalog", 2),),
    ),
    Night(
        name="night-09",
        nodes=3,
        projects={
            "farm": (web("orders", placement=preferring("n2")), web("archive", placement={"node": "n2"})),
            "news": (web("feed", placement=ON_N1),),
        },
        outages=(
            Outage(
                "news/feed",
                breaks(10, "news/feed", Fault.ERRORS, "the wire service closed the connection without a response"),
                recovers(45, "news/feed"),
            ),
            Outage(
                "n2",
                Step(
                    75,
                    KillNode("n2"),
                    "n2 loses power. farm/archive may run only there, and stays down. farm/orders fails for some "
                    "seconds, until Orca has moved it to another node.",
                ),
                affected=("farm/archive", "farm/orders"),
            ),
        ),
        other_steps=(
            silences(125, "farm/archive", "the host needs a new power supply"),
            deploys(140, "ci", "news", web("feed", HARMLESS, placement=ON_N1), GOOD_RELEASE),
        ),
    ),
    Night(
        name="night-10",
        nodes=3,
        projects={
            "gym": (web("classes", placement=preferring("n3")), web("members", placement=ON_N1)),
            "cafe": (web("menu", placement={"node": "n2"}),),
        },
        outages=(
            Outage(
                "cafe/menu",
                breaks(50, "cafe/menu", Fault.STUCK, "psycopg2.InterfaceError: cursor already closed"),
                command(100, "on-call", "restart", "cafe/menu"),
            ),
        ),
        other_steps=(
            Step(
                15,
                Drain("n3", "kernel update"),
                "on-call drains n3. gym/classes moves to another node without an outage, and n3 stays drained.",
                "on-call",
            ),
            acknowledges(85, "cafe/menu", "restarting it"),
            deploys(130, "developer", "gym", web("members", HARMLESS, placement=ON_N1), GOOD_RELEASE),
        ),
    ),
)
