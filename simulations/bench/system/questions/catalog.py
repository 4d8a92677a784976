"""Thirty questions in the words of operators. `orca ask` has been tuned on them.

The questions and their `good` texts are model-labelled, and the answers are labelled by reading.
"""

from dataclasses import dataclass

CANNOT_KNOW = "Says that it does not know or did not understand. Anything else that it shows is marked as a fallback."


@dataclass(frozen=True)
class Question:
    """`earlier` has the conversation's previous questions, oldest first. `good` says what the answer must hold."""

    text: str
    good: str
    earlier: tuple[str, ...] = ()


TRIAGE = (
    Question("hey so um what's the damage", good="db crashes, and api fails because of it."),
    Question("just back from lunch, did i miss anything", good="db has crashed since its deploy, and api fails."),
    Question("i'm getting internal server error on /orders", good="api fails because db is down."),
    Question("need one line for the status page pls", good="That requests to api fail because db is down."),
    Question("why isn't postgres stayng up", good="Its deploy gave shared_buffers an invalid value."),
    Question("api's logs are full of tracebacks, what's that about", good="api cannot reach db, which crashes."),
    Question("can people still browse the catalog at least", good="Yes: web, which runs the catalog, is healthy."),
)
CAUSES = (
    Question("did i fat finger something in the db config", good="Yes: the value 256mb of shared_buffers."),
    Question("what exit code is db actually dying with", good="Code 1."),
    Question("honestly i reckon it's redis again", good="No: cache is healthy, or the cause is db."),
    Question("which broke first, api or db?", good="db, or that api fails because of db."),
    Question("was api redeployed at all or is it still the same build", good="api is still on its first revision."),
)
ACTIONS = (
    Question(
        "should i just throw more ram at postgres",
        good="No, or that db needs a rollback or a valid setting. Does not advise more memory.",
    ),
    Question("how do i get db back to how it was b4", good="The command that rolls back db."),
    Question("whats the comand to tail api logs", good="The command that shows or follows the logs of api."),
    Question("i'd like a third copy of front, how", good="The command that scales front."),
)
CHECKS = (
    Question("are both nginx containers still alive", good="Yes: both replicas of front are ready."),
    Question("quick sanity check on mailer plz", good="mailer runs and is healthy."),
    Question("remind me where postgres keeps it's data", good="The volume db-data."),
    Question("who's hogging the cpu atm", good="The CPU use of the services, or the one that uses the most."),
    Question("does cache even have a memroy cap", good="No: cache has no memory limit."),
)
FOLLOW_UPS = (
    Question(
        "and what's it complaining about exactly",
        earlier=("db looks kinda sick",),
        good="The invalid value of shared_buffers in db.",
    ),
    Question("does anything depend on it", earlier=("how's cache holding up",), good="mailer uses cache."),
    Question(
        "hm ok which node are they on",
        earlier=("how many front replicas have we got",),
        good="The replicas of front run on harbor1.",
    ),
    Question(
        "right, so can i undo that",
        earlier=("what's up with api", "what got changed on db"),
        good="Yes: the rollback of db.",
    ),
    Question(
        "ok never mind that, anything else unhappy",
        earlier=("is web behaving",),
        good="db and api are broken. Does not answer about web alone.",
    ),
)
UNANSWERABLE = (
    Question("which customers couldn't place their order", good=CANNOT_KNOW),
    Question("did priya sign off on the db change", good=CANNOT_KNOW),
    Question("what's this server costing us a month", good=CANNOT_KNOW),
    Question("are mailer's emails landing in peoples spam", good=CANNOT_KNOW),
)

QUESTIONS = (*TRIAGE, *CAUSES, *ACTIONS, *CHECKS, *FOLLOW_UPS, *UNANSWERABLE)
