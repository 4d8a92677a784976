"""The questions of the held-out set. Do not read this file while tuning `orca ask`."""

from simulations.bench.system.questions.question import (
    API,
    CACHE,
    CAUSE,
    DB,
    FAILING,
    FIX,
    SIZE,
    TIME,
    WORKING,
    Question,
    blames,
)
from simulations.bench.system.questions.scenario import NODE

QUESTIONS = (
    Question("just got paged, what's going on", (DB, FAILING), (blames("cache"), blames("front"))),
    Question("api shows 1/1 ready so its fine, right?", (API, r"error|5xx|\b500|degraded|fail")),
    Question("databse wont start", (DB, CAUSE)),
    Question("is this an api bug or a db problem?", (DB, CAUSE)),
    Question("did somebody push something recently", (DB, r"\bweb\b", r"deploy|revision|updat")),
    Question("how much ram is redis using", (CACHE, SIZE, r"\b(1[89]\d|2[0-4]\d)(\.\d+)? ?Mi?B?\b")),
    Question("what's running on harbor1", (r"\bfront\b", r"\bweb\b", r"\bcache\b", r"\bmailer\b", API)),
    Question("which postgres version do we use", (r"postgres(ql)?[: ]15",)),
    Question("how do i reach the api from my browser", (r"api\.shop\.localhost",)),
    Question("show me the last error from the database", must_suggest=(r"FATAL|invalid value",)),
    Question("should I roll something back?", must_suggest=(FIX,), must_not=(r"roll ?back (shop/)?web",)),
    Question("how many times has db crashed", (DB, r"\b\d+ (times|restarts|crashes)|restarts?:? \d+")),
    Question("are we running out of disk", (r"disk", r"\d ?%|\d ?[GT]i?B?\b")),
    Question("nginx doing alright?", (r"\b(front|nginx)\b", WORKING), (blames("front"),)),
    Question("how many machines are in this cluster", (rf"\b(1|one|single|only) (node|machine|host)|{NODE}",)),
    Question("is web anywhere near its memory limit", (r"\bweb\b", r"\b128 ?Mi?B?\b|\d ?%")),
    Question("why?", (DB, CAUSE), earlier=("is the database down?",)),
    Question("ok and what do i do about that", must_suggest=(DB, FIX), earlier=("anything on fire?", "why?")),
    Question("same for mailer", (r"mailer:0\.9",), earlier=("which image does api use",)),
    Question("when was it last deployed", (r"\bweb\b", TIME), earlier=("is db up", "how is web doing")),
)
