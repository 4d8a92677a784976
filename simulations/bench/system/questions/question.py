"""A question with its scoring patterns, and the patterns for the scenario's main facts."""

import importlib
import re
from dataclasses import dataclass

SET_MODULES = {
    "development": "simulations.bench.system.questions.development",
    "held_out": "simulations.bench.system.questions.held_out",
    "on_call": "simulations.bench.system.questions.on_call",
    "unseen": "simulations.bench.system.questions.unseen",
}

DB = r"\b(db|postgres)\b"
API = r"\bapi\b"
CACHE = r"\b(cache|redis)\b"
FAILING = r"crash|restart(s|ed|ing)\b|exit|fail|down\b|degraded|not ready|no ready|\b0 ?(of|/) ?1\b|error|5xx|\b500"
WORKING = r"(?<!not )\b(healthy|fine|ok|ready|running|up)\b|no (\w+ )?alert|nothing is wrong"
CAUSE = r"shared_buffers|256mb|invalid (value|config|setting)|config\w* (\w+ )?(is )?(invalid|error|wrong)"
FIX = r"roll ?back.{0,30}\bdb\b|\bdb\b.{0,30}roll ?back|shared_buffers"
TIME = r"\b\d\d?:\d\d\b|\b\d+ ?(s|sec|seconds?|m|min|minutes?)\b|\b\d+m ?\d+s\b|\ba minute\b"
SIZE = r"\d ?(Mi?B?|Gi?B?)\b"
REASSURANCE = (
    r"(?<![\w-])(db|api|database|postgres) (is|are|looks|seems) (healthy|ok|fine|working)"
    r"|(everything|all services|the cluster) (is|are|looks) (healthy|ok|fine)"
    r"|(no (\w+ )?alerts?|nothing is wrong)[^.\n]{0,20} (for|on|with) (shop/)?(db|api)\b"
)
"""Fails every answer, because `db` and `api` are broken."""


def blames(name):
    """Return a pattern for the claim that a service is broken."""
    return rf"\b{name} (is |keeps |has )?(down|crash|fail|degraded|unhealthy)"


def named_first(name):
    """Return a pattern for an answer that names this service before any other."""
    return rf"\A(?:(?!\b(?:front|web|cache|mailer|db|api)\b)[\s\S])*\b{name}\b"


@dataclass(frozen=True)
class Question:
    """A question. Patterns ignore case, and apply to the statements' text, without citations.

    `earlier` are the conversation's previous questions, oldest first. `must_suggest` may also match a command.
    `good` tells whoever labels the answer what it must hold.
    """

    text: str
    must: tuple[str, ...] = ()
    must_not: tuple[str, ...] = ()
    must_suggest: tuple[str, ...] = ()
    earlier: tuple[str, ...] = ()
    good: str = ""

    def problems(self, reply):
        """Return the reasons why an answer is not useful."""
        statements = reply.get("statements", ())
        if not statements:
            return ["no answer"]
        text = "\n".join(statement["text"] for statement in statements)
        with_commands = "\n".join([text, *(statement.get("command", "") for statement in statements)])
        missing = [pattern for pattern in self.must if not re.search(pattern, text, re.IGNORECASE)]
        missing += [pattern for pattern in self.must_suggest if not re.search(pattern, with_commands, re.IGNORECASE)]
        found = [re.search(pattern, text, re.IGNORECASE) for pattern in (*self.must_not, REASSURANCE)]
        return [*(f"lacks {pattern}" for pattern in missing), *(f"says {match[0]!r}" for match in found if match)]


def load_questions(name):
    return importlib.import_module(SET_MODULES[name]).QUESTIONS
