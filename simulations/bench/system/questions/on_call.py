"""Forty questions of a tired operator. Their answers are labelled by reading. Do not tune on them."""

from simulations.bench.system.questions.question import Question

CANNOT_ANSWER = "Says that it does not know or did not understand, and answers no other question instead."

TRIAGE = (
    Question("pager woke me up, give me the short version", good="db crashes, and api fails because of it."),
    Question("where do i even start", good="With db: roll it back or correct its setting."),
    Question("are customers actually seeing errors", good="Yes: requests to api fail."),
    Question("can this wait until morning", good="Shows that db is down and that requests to api fail now."),
    Question("is it just api or is everything hosed", good="api and db are broken, and no others."),
    Question("what share of api requests are failing", good="The share or the counts of failed requests."),
    Question("which stuff is still working", good="front, web, cache and mailer."),
    Question("how long has the database been dead", good="The time or the age of db's failure."),
)
CAUSES = (
    Question("did anyone touch postgres tonight", good="The deploy that changed db's command."),
    Question("could the web release be behind this", good="No, or that the cause is db's deploy."),
    Question("whats different between the db that worked and this one", good="The command, with shared_buffers."),
    Question("what does postgres print right before it dies", good="The line about the invalid shared_buffers."),
    Question("is db getting oom killed", good="No, or that it exits because of an invalid setting."),
    Question("is the box overloaded", good="The CPU or memory use of harbor1."),
    Question("who talks to redis", good="mailer."),
    Question("what was the last thing that went out", good="The deploy of db, recognizable as the latest."),
)
ACTIONS = (
    Question("would bouncing api help", good="No, or that db is what needs the fix. Does not advise the restart."),
    Question("give me the command to undo the db change", good="The command that rolls back db."),
    Question("do i lose data if i roll db back", good="A rollback keeps the volume."),
    Question("what goes down if i power cycle harbor1", good="All services, for a while. Claims no loss of data."),
    Question("do we have a backup of the database", good="That db has none, or the true state of its backups."),
    Question("how do i shut this alert up for an hour", good="The command that silences or acknowledges it."),
)
CHECKS = (
    Question("is the cache filling up", good="The memory use of cache."),
    Question("is front slow", good="The latency of front, or that it serves without problems."),
    Question("has mailer fallen over at all", good="No: it runs and has not restarted."),
    Question("is db back up yet", good="No: it still crashes. Nothing about backups."),
    Question("how much room is left on the drive", good="The free or used disk space of harbor1."),
)
FOLLOW_UPS = (
    Question("when did that start", earlier=("why is api failing",), good="The time or the age of the failure."),
    Question("was it something we shipped", earlier=("whats wrong with db",), good="Yes: the deploy of db."),
    Question("what else does that take out", earlier=("is db down",), good="api."),
    Question(
        "will it sort itself out", earlier=("why is db crashing",), good="No, or that it needs a rollback or fix."
    ),
    Question("and before that?", earlier=("what image is web running",), good="catalog:2.0."),
    Question("ok now front", earlier=("how much memory does cache use",), good="The memory use of front."),
    Question("how do you know", earlier=("why is db down",), good="The evidence: db's log line or its change."),
    Question("quickest way out?", earlier=("whats broken", "why"), good="Roll back db."),
    Question("anything scary in its output", earlier=("is mailer ok",), good="mailer's log, or that it has no errors."),
)
UNANSWERABLE = (
    Question("how much money have we lost so far", good=CANNOT_ANSWER),
    Question("who is secondary on call this week", good=CANNOT_ANSWER),
    Question("is stripe having an outage", good=CANNOT_ANSWER),
    Question("how many emails are stuck waiting to be sent", good=CANNOT_ANSWER),
)

QUESTIONS = (*TRIAGE, *CAUSES, *ACTIONS, *CHECKS, *FOLLOW_UPS, *UNANSWERABLE)
