"""The nights on one node."""

from simulations.bench.system.incidents.nights.apps import FAILS_REQUESTS, FAILS_TO_START, HARMLESS, backend, job, web
from simulations.bench.system.incidents.nights.definition import Break, Fault, Mend, Night, Outage, Step
from simulations.bench.system.incidents.nights.steps import (
    acknowledges,
    breaks,
    command,
    deploys,
    recovers,
    scales,
    silences,
)

STOP_FIRST = {"order": "stop-first"}
SMALL = {"memory": "48Mi"}
GOOD_RELEASE = "a harmless new image"
BAD_RELEASE = "a new image that fails every request with KeyError: 'currency'"
BROKEN_RELEASE = "a new image that lacks the module yaml and cannot start. The old replica stops first"


def job_fails(at_s, source, name):
    text = (
        f"The data of {source} loses a field, though it stays healthy. Each later run of {name} fails with a KeyError."
    )
    return Step(at_s, Break(source, Fault.BAD_ROW), text)


NIGHTS = (
    Night(
        name="night-01",
        projects={"shop": (backend("stock"), web("web", calls="stock")), "blog": (web("site"),)},
        outages=(
            Outage(
                "shop/web",
                deploys(20, "ci", "shop", web("web", FAILS_REQUESTS, calls="stock"), BAD_RELEASE),
                command(80, "on-call", "rollback", "shop/web"),
            ),
        ),
        other_steps=(
            acknowledges(60, "shop/web", "looking into it"),
            deploys(110, "developer", "blog", web("site", env={"THEME": "dark"}), "a harmless new setting THEME"),
            scales(135, "on-call", "shop/stock", 2),
        ),
    ),
    Night(
        name="night-02",
        projects={
            "clinic": (backend("slots"), web("booking", calls="slots"), job("export", "slots")),
            "docs": (web("wiki"),),
        },
        outages=(),
        other_steps=(
            deploys(15, "ci", "docs", web("wiki", HARMLESS), GOOD_RELEASE),
            scales(45, "developer", "clinic/booking", 2),
            command(80, "on-call", "restart", "docs/wiki"),
            deploys(120, "ci", "clinic", web("booking", HARMLESS, calls="slots", replicas=2), GOOD_RELEASE),
        ),
    ),
    Night(
        name="night-03",
        projects={"pay": (web("checkout"), web("receipts")), "crm": (backend("contacts"), job("export", "contacts"))},
        outages=(
            Outage(
                "pay/checkout",
                breaks(5, "pay/checkout", Fault.ERRORS, "the card processor responded with 503 Service Unavailable"),
                recovers(30, "pay/checkout"),
            ),
            Outage("crm/export", job_fails(45, "crm/contacts", "crm/export")),
            Outage(
                "pay/checkout",
                breaks(135, "pay/checkout", Fault.ERRORS, "the card processor responded with 503 Service Unavailable"),
            ),
        ),
        other_steps=(deploys(70, "ci", "pay", web("receipts", HARMLESS), GOOD_RELEASE),),
    ),
    Night(
        name="night-04",
        projects={
            "school": (backend("grades"), web("portal", calls="grades")),
            "media": (web("thumbs", resources=SMALL),),
            "status": (web("page"),),
        },
        outages=(
            Outage(
                "school/grades",
                command(10, "developer", "stop", "school/grades"),
                command(65, "on-call", "start", "school/grades"),
                affected=("school/portal",),
            ),
            Outage("media/thumbs", breaks(85, "media/thumbs", Fault.MEMORY, "resizing panorama.tiff")),
        ),
        other_steps=(
            scales(40, "ci", "status/page", 2),
            silences(135, "media/thumbs", "can wait until the morning"),
            command(150, "developer", "restart", "status/page"),
        ),
    ),
    Night(
        name="night-05",
        projects={
            "market": (backend("search"), web("front", calls="search"), web("cart")),
            "fleet": (web("map"), web("dispatch", deploy=STOP_FIRST), web("fuel")),
            "office": (web("chat"), backend("ledger"), job("payroll", "ledger")),
        },
        outages=(
            Outage(
                "market/cart",
                breaks(5, "market/cart", Fault.STUCK, "QueuePool limit of size 5 overflow 10 reached"),
                command(45, "on-call", "restart", "market/cart"),
            ),
            Outage(
                "fleet/map",
                breaks(15, "fleet/map", Fault.ERRORS, "the tile server responded with 502 Bad Gateway"),
                recovers(55, "fleet/map"),
            ),
            Outage(
                "fleet/dispatch",
                deploys(25, "ci", "fleet", web("dispatch", FAILS_TO_START, deploy=STOP_FIRST), BROKEN_RELEASE),
                command(85, "on-call", "rollback", "fleet/dispatch"),
            ),
            Outage("office/payroll", job_fails(35, "office/ledger", "office/payroll")),
            Outage(
                "market/search",
                command(60, "developer", "stop", "market/search"),
                command(100, "developer", "start", "market/search"),
                affected=("market/front",),
            ),
            Outage(
                "office/chat", breaks(75, "office/chat", Fault.CRASH, "sqlite3.DatabaseError: file is not a database")
            ),
            Outage(
                "fleet/fuel",
                deploys(
                    115,
                    "developer",
                    "fleet",
                    web("fuel", env={"PAGE_SIZE": "all"}),
                    "PAGE_SIZE=all, which fails every request",
                ),
            ),
            Outage(
                "market/cart", breaks(140, "market/cart", Fault.STUCK, "QueuePool limit of size 5 overflow 10 reached")
            ),
        ),
        other_steps=(acknowledges(125, "office/chat", "needs a restore"), scales(150, "on-call", "fleet/map", 2)),
    ),
    Night(
        name="night-06",
        projects={
            "radio": (web("stream"), web("schedule")),
            "tickets": (backend("seats"), web("sales", calls="seats")),
        },
        outages=(
            Outage(
                "radio/stream",
                breaks(5, "radio/stream", Fault.STUCK, "RuntimeError: cannot schedule new futures after shutdown"),
                command(40, "on-call", "restart", "radio/stream"),
            ),
            Outage(
                "tickets/seats",
                breaks(25, "tickets/seats", Fault.CRASH, "the licence server did not respond, exiting"),
                recovers(50, "tickets/seats"),
                affected=("tickets/sales",),
            ),
            Outage(
                "radio/stream",
                breaks(75, "radio/stream", Fault.STUCK, "RuntimeError: cannot schedule new futures after shutdown"),
                command(105, "on-call", "restart", "radio/stream"),
            ),
        ),
        other_steps=(deploys(130, "ci", "radio", web("schedule", HARMLESS), GOOD_RELEASE),),
    ),
    Night(
        name="night-07",
        projects={
            "hotel": (web("rooms"), web("reviews")),
            "stats": (backend("events"), job("rollup", "events")),
            "forms": (web("intake", env={"PAGE_SIZE": "20"}),),
        },
        outages=(
            Outage(
                "stats/rollup",
                job_fails(2, "stats/events", "stats/rollup"),
                Step(70, Mend("stats/events"), "The data is complete again, so the next run of stats/rollup succeeds."),
            ),
            Outage(
                "forms/intake",
                deploys(
                    15,
                    "developer",
                    "forms",
                    web("intake", env={"PAGE_SIZE": "2O"}),
                    "PAGE_SIZE=2O, which fails every request",
                ),
                deploys(65, "developer", "forms", web("intake", env={"PAGE_SIZE": "25"}), "PAGE_SIZE=25, which works"),
            ),
            Outage("hotel/reviews", breaks(45, "hotel/reviews", Fault.SLOW, "the translation provider took 5.0 s")),
            Outage(
                "hotel/rooms",
                breaks(115, "hotel/rooms", Fault.ERRORS, "the channel manager responded with 403 Forbidden"),
            ),
        ),
        other_steps=(
            deploys(85, "ci", "hotel", web("rooms", HARMLESS), GOOD_RELEASE),
            command(150, "on-call", "restart", "stats/events"),
            acknowledges(160, "hotel/rooms", "asked the provider"),
        ),
    ),
)
