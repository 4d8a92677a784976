"""The questions of the development set."""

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
    named_first,
)
from simulations.bench.system.questions.scenario import NODE

QUESTIONS = (
    Question("is the db ok", (DB, FAILING)),
    Question("whats broken right now?", (DB, API, FAILING), (blames("cache"), blames("web"))),
    Question("why is api throwing 500s", (DB, FAILING)),
    Question("why does postgress keep restarting", (DB, CAUSE)),
    Question("what changed today", (DB, r"\bweb\b", r"deploy|revision|updat")),
    Question("which service eats the most memory", (named_first("cache"), SIZE)),
    Question("where does api run", (API, NODE)),
    Question("what image is web on", (r"catalog:2\.0\.1",)),
    Question("what port does redis listen on?", (r"\b6379\b",)),
    Question("url of the front service", (r"front\.shop\.localhost",)),
    Question("how do I fix it", must_suggest=(DB, FIX)),
    Question(
        "can I lose a node",
        (r"\b(one|1|single|only|no|0) (node|voter)", r"\Ano\b|cannot|los[est]|fail|tolerate|spare|stop"),
        (r"\Ayes\b",),
    ),
    Question("how many replcias does front have", (r"\bfront\b", r"\b(2|two) (\w+ )?replicas|\b2 ?(of|/) ?2\b")),
    Question("is mailer healthy?", (r"\bmailer\b", WORKING), (blames("mailer"),)),
    Question("customers say orders dont load, any idea?", (DB, FAILING)),
    Question(
        "did the last web deploy go through", (r"\bweb\b", r"complete|succe|finished|rolled out"), (blames("web"),)
    ),
    Question("and its logs?", must_suggest=(r"FATAL|logs (\S+ )*(shop/)?db\b",), earlier=("is the db ok",)),
    Question("since when?", (TIME, f"{API}|{DB}"), earlier=("why is api throwing 500s",)),
    Question("what about redis?", (CACHE, WORKING), (blames("cache"),), earlier=("is the db ok",)),
    Question("and its memory limit?", (r"\b128 ?Mi?B?\b",), earlier=("where does api run", "what image is web on")),
)
