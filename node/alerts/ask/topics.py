"""Question topics and the keywords that identify them. No I/O."""

import enum
import re
from functools import cache
from typing import Final


class Topic(enum.Enum):
    """The kind of question. The values appear in API responses and must not change."""

    AUTHOR = "who changed it"
    LEADER = "who decides"
    CERTIFICATES = "certificates"
    SPACE = "disk space"
    RESTARTS = "restarts"
    MEMORY = "memory"
    CPU = "processor"
    GPU = "gpus"
    SLOW = "slowness"
    ERRORS = "errors"
    PLACEMENT = "placement"
    DOWN = "outage"
    CHANGES = "changes"
    VERSION = "version"
    ADDRESS = "addresses"
    REPLICAS = "copies"
    WHERE = "where it runs"
    SINCE = "since when"
    NODES = "nodes"
    HEALTH = "health"
    FIX = "fix"
    CAUSE = "causing change"
    IMPACT = "impact"
    LOGS = "logs"
    DEPENDENCIES = "dependencies"
    SETTINGS = "settings"
    STORAGE = "storage"
    TOLERANCE = "fault tolerance"
    TRAFFIC = "traffic"
    SERVICES = "services"
    BACKUPS = "backups"
    REPLICATION = "replication"
    JOBS = "jobs"
    SECRETS = "secrets"
    DOMAINS = "ingress"
    NETWORK = "network"
    RUNTIME = "container engine"
    CLOCK = "clocks"
    NOTIFICATIONS = "notifications"
    SILENCE = "silencing"
    ROLLBACK_DATA = "data after a rollback"


class ChangeKind(enum.Enum):
    """A kind of change that a question can ask for, as a plural noun."""

    DEPLOY = "deploys"
    ROLLBACK = "rollbacks"
    SCALING = "scaling changes"
    RESTART = "restarts"
    STOP = "stops"
    REMOVAL = "removals"
    SECRET = "secret changes"  # noqa: S105
    NODE = "node changes"
    MOVE = "moves"
    OTHER = "other changes"


TROUBLE: Final = frozenset(
    {Topic.HEALTH, Topic.DOWN, Topic.SLOW, Topic.ERRORS, Topic.RESTARTS, Topic.FIX, Topic.CAUSE, Topic.IMPACT}
)
HISTORY: Final = frozenset({Topic.AUTHOR, Topic.CHANGES})
GENERAL: Final = frozenset({Topic.HEALTH, Topic.DOWN, Topic.NODES})
"""Their keywords, such as "ok" and "wrong", also occur in questions about anything else."""
OF_ONE_SERVICE: Final = frozenset(
    {Topic.ADDRESS, Topic.DEPENDENCIES, Topic.LOGS, Topic.REPLICAS, Topic.SETTINGS, Topic.VERSION, Topic.WHERE}
)
"""Topics that make little sense for the whole cluster."""
THINGS: Final = frozenset(
    {
        *(Topic.LEADER, Topic.CERTIFICATES, Topic.BACKUPS, Topic.REPLICATION, Topic.STORAGE, Topic.SPACE, Topic.JOBS),
        *(Topic.SECRETS, Topic.DOMAINS, Topic.NETWORK, Topic.RUNTIME, Topic.CLOCK, Topic.NOTIFICATIONS),
        *(Topic.GPU, Topic.MEMORY, Topic.CPU),
    }
)
"""Topics that name something to check. A question may have several."""


_NOT: Final = r"(?:not|n't|never|won't|cannot|(?:do|does|is|are|wo|ca|did)nt)"
_WELL: Final = r"(?:work|respond|answer|reachable|ready|healthy|up|available|start|run|load|connect|com)"
_NODE: Final = "(?:nodes?|hosts?|servers?|machines?|box(?:es)?)"
_ACTIONS: Final = (
    "deploy|chang|restart|stop|scal|remov|delet|roll|updat|promot|releas|start|paus|broke|touch|rotat|modif|edit|ship|"
    "push|revert|(?:un)?drain|(?:un)?cordon|label|add(?:ed)?\\b"
)
_SOME_NODE: Final = (
    rf"(?:(?:a|an|the|one|two|any|another|other|both|all|this|that|my|our|second|of) )*(?:{_NODE}|leader|voters?)"
)
_TAKE_AWAY: Final = (
    r"(?:restart|reboot|bounc|drain|los[est]|losing|stop|shut|kill|remov|unplug|upgrad|updat|patch|decommission|retir|"
    r"power|turn|switch|tak|bring|pull|mainten|without)\w*"
)
_SUPPOSING: Final = re.compile(
    r"\b(?:safe(?:ly)?|ok|okay|fine|alright|can|could|may|should|shall|if|would|will|afford|survive|risk\w*|dangerous|"
    r"impact\w*|before|happens|breaks|(?:want|need|have|going|about|plan|like) to)\b"
)
_PAST: Final = re.compile(r"\b(?:why|who|did|was|has|been|since|after)\b")
_NODE_LOSS: Final = re.compile(
    rf"\b{_TAKE_AWAY}(?: (?:down|off|out|cycle|on))? {_SOME_NODE}\b|"
    rf"\b{_NODE}(?: (?:is|be|gets?|were|safe|safely|ok|to|for|an?))+ {_TAKE_AWAY}\b|"
    rf"\b{_NODE} (?:restart|reboot|drain|loss|shutdown|upgrade|maintenance)s?\b|"
    rf"\bif {_SOME_NODE}(?: \w+)? (?:dies|died|fails|failed|crashes|down|offline|away)\b"
)
_FOR_A_WHILE: Final = re.compile(r"\b(?:re(?:boot|start)|bounc|drain|upgrad|updat|patch|mainten|shut|power|turn|tak)")
_A_CHANGE: Final = r"(?:(?:re)?deploy|releas|rollout|chang|updat|upgrad|push|ship)\w*"
_BLAME: Final = r"(?:caus\w+|break|broken?|blame|because|due|related|responsible|fault|trigger\w*|culprit|to do with)"
_A_REMEDY: Final = r"(?:roll|revert|restart|scal|redeploy)\w*"
_BACKED_UP: Final = r"(?:we|orca|it) backing up|(?<!queue )(?<!jobs )(?<!requests )backed up"
"""Queues back up too."""
_SECRET: Final = "(?:secrets?|passwords?|credentials?)"  # noqa: S105
_CHANGE_WORDS: Final = {
    ChangeKind.DEPLOY: r"(?:re)?deploy\w*|release[ds]?|ship(?:ped)?|push(?:ed)?|rollouts?",
    ChangeKind.ROLLBACK: r"roll(?:ed|ing)?(?: \S+)? ?backs?|revert\w*",
    ChangeKind.SCALING: r"(?:auto)?scal\w+",
    ChangeKind.RESTART: "restart(?:ed|ing)?",
    ChangeKind.STOP: "stop(?:ped)?",
    ChangeKind.REMOVAL: "(?:remove|delete)d?",
    ChangeKind.SECRET: _SECRET,
    ChangeKind.NODE: rf"{_NODE}|(?:un)?(?:drain|cordon)\w*|join(?:ed)?",
}
_A_ROLLBACK: Final = r"(?:roll(?:ing)?(?: \S+){0,2} ?back|revert(?:ing)?|undo(?:ing)?)"
_DATA: Final = "(?:data|volumes?|files|rows|migrations?|lose|wipe)"
_QUIET: Final = r"(?:shut|stop|quiet|pause|suppress|disable|turn off)(?: (?:up|the|this|that|these|all|it|…))*"
_FILLING: Final = "… (?:filling|getting full)"
_WORDS: Final[tuple[tuple[Topic, tuple[str, ...]], ...]] = (
    (Topic.SILENCE, ("silenc(?:e|ing)", "mute", "snooze", rf"{_QUIET} (?:alerts?|alarms?|pager|paging|notifications)")),
    (Topic.ROLLBACK_DATA, (rf"{_A_ROLLBACK}\b.*\b{_DATA}", rf"{_DATA}\b.*\b{_A_ROLLBACK}")),
    (
        Topic.AUTHOR,
        (rf"(?:who|by whom|whose)\b.*?\b(?:{_ACTIONS}|did|set|responsible)\w*",),
    ),
    (
        Topic.CAUSE,
        (
            rf"{_A_CHANGE}\b(?:(?!before|since|after).)*\b{_BLAME}",
            rf"{_BLAME}\b.*\b{_A_CHANGE}",
            rf"(?:was|is) (?:it|this|that) (?:a|the|my|our|from|something)\b.*\b{_A_CHANGE}",
            rf"(?:start|begin) (?:\w+ )?(?:after|with)\b.*\b{_A_CHANGE}",
        ),
    ),
    (
        Topic.CHANGES,
        (
            *("changed", "changes", "changelog", "modified", "touched", "rotated", "rollbacks", "reverted", "audit"),
            r"(?:did|any|last|latest|recent)\b.*\b(?:change|rollback|scaling)",
            rf"(?:any|some)(?:one|body)\b.*\b(?:{_ACTIONS})\w*",
            r"(?:was|were|been|got|get|did)\b.*\b(?:scaled?|removed|deleted|added|join(?:ed)?|drained|cordoned|updated)",
            "what (?:was|got) restarted",
            r"(?:did|have) (?:i|we) (?:roll|revert)\w*",
            "rolled back",
            "joined",
            "previous (?:version|image|revision)",
        ),
    ),
    (
        Topic.TOLERANCE,
        (
            rf"(?:lose|losing|reboot|unplug|shut down|take down|turn off|survive|tolerate)(?: \S+){{0,2}} {_NODE}",
            rf"if(?: \S+){{0,2}} {_NODE} (?:dies|fails|crashes|goes)",
            r"(?:if|when)(?: \S+){0,2} … (?:dies|fails|goes)",
            r"(?:can|if|to)(?: i| we)? (?:lose|reboot|unplug|turn off) …",
            "(?:safe|ok|time) to reboot$",
            *(r"redundan\w+", "fault tolerance", "high(?:ly)? availab\\w+", "single points? of failure"),
        ),
    ),
    (Topic.SINCE, (r"(?:happen\w*|seen)(?: \w+)? before$", "first time")),
    (
        Topic.FIX,
        (
            "fix(?:es|ing)?",
            r"repair\w*",
            "mend",
            "solve",
            "(?:what|where|which)(?: \\S+){0,2} (?:i|we)(?: \\w+ to| even)? (?:do|start|begin|look|check|try)",
            "(?:next|first) (?:steps?|thing)",
            "what (?:now|next|to do)",
            r"(?:should|do) (?:i|we)\b.*\bfirst",
            "now what",
            "urgent",
            r"recommend\w*",
            "rollback safe",
            r"priorit\w+",
            r"(?:get|bring)\b.*\b(?:back|again)",
            rf"(?:will|would|does)\b.*\b{_A_REMEDY}\b.*\bhelp",
            "undo",
            rf"(?:(?:should|do|can) (?:i|we)(?: just| need to)?|(?:safe|command|how) to) {_A_REMEDY}",
        ),
    ),
    (
        Topic.LOGS,
        (
            "logs?(?! ?(?:in|on)(?: to\\b| why|$))",
            "lines",
            "logged",
            "logging",
            "output",
            "stderr",
            "stdout",
            "stack ?traces?",
            "tracebacks?",
            "exceptions?",
            "error messages?",
        ),
    ),
    (
        Topic.DEPENDENCIES,
        (
            r"depend\w*",
            r"rel(?:y|ies) on",
            "talks? to",
            "does (?:the )?… (?:use|need) (?:it|(?:the )?…)",
            r"if (?:i|we) (?:restart|stop|kill|remove|take down) (?:the )?…",
            "who (?:uses|needs|calls)",
            "(?:what|which)(?: services?)? uses(?= …)",
        ),
    ),
    (Topic.LEADER, ("leader", "quorum", "voters?", "votes?", "elected", "election", "leads", "decides")),
    (Topic.CERTIFICATES, ("certificates?", "certs?", "tls", "ssl", "https", "acme", r"expir\w*")),
    (Topic.BACKUPS, ("back-?ups?", _BACKED_UP, "snapshots?", "restor(?:e|able)", r"data(?: \S+)? safe")),
    (
        Topic.REPLICATION,
        ("replicat(?:ion|ed|ing)", "standbys?", "primary", "fail(?:ed)? ?over", r"replicas? (?:lag\w*|in sync)"),
    ),
    (Topic.STORAGE, ("volumes?", "mounts?", r"persist\w*", "data", "how (?:big|large)")),
    (
        Topic.SPACE,
        (_FILLING, "disks?", "space", "inodes?", "storage", "drives?", "file ?systems?", "(?:volumes?|…) full"),
    ),
    (Topic.JOBS, (r"(?:cron)?jobs?(?! (?:queue|\w+ing up))", "crons?", "scheduled tasks?", "(?:last|next) run")),
    (Topic.SECRETS, (_SECRET,)),
    (
        Topic.DOMAINS,
        (
            "dns",
            "resolv(?:es?|ing)",
            "ingress",
            "proxy",
            "load balancer",
            "floating ips?",
            r"(?:domains?|routes?|urls?)(?=.* (?:ok|fine|up|down|work|reachable|broken|healthy))",
        ),
    ),
    (
        Topic.NETWORK,
        (r"network\w*", "tunnels?", "wireguard", "vxlan", "mesh", "connectivity", r"partition\w*", "each other"),
    ),
    (Topic.RUNTIME, ("dockerd?(?! images?)", "podman", "engines?", "runtimes?")),
    (
        Topic.IMPACT,
        (
            r"affect\w*",
            r"impact\w*",
            "blast radius",
            "how (?:bad|serious)",
            r"(?:how many|share|percent\w*|endpoints?|paths?|pages?)\b.*\bfail\w*",
        ),
    ),
    (Topic.CLOCK, ("clocks?", "ntp", "skew", r"time (?:in )?sync\w*")),
    (Topic.NOTIFICATIONS, (r"notif\w+", "channels?", "alerting")),
    (
        Topic.RESTARTS,
        (
            *(r"restart\w*", r"reboot\w*", r"crash\w*", r"loop\w*", r"exit\w*", r"kill\w*", r"oom\w*"),
            *("flapping", "bouncing"),
            *("out of memory", "dies?", "died", "dying"),
        ),
    ),
    (Topic.GPU, ("gpus?", "cuda", "vram", "nvidia", "graphics cards?")),
    (Topic.MEMORY, ("memory", "ram", "mem", _FILLING)),
    (Topic.CPU, ("cpus?", "processors?", "cores?", "(?<!t )(?<!to )load(?! balancer)")),
    (
        Topic.SLOW,
        (
            *(r"slow\w*", "latency", "response times?", r"lag\w*", "sluggish", "performance", "fast", "p9[59]"),
            *("(?:takes?|taking)(?: so| too)? long", "time ?outs?", "timing out", "hangs?", "hanging"),
        ),
    ),
    (
        Topic.ERRORS,
        (
            "error(?:s|ing)?",
            "[45]xx",
            r"[45][0-2]\ds?",
            r"reject\w*",
            "(?:failed|failing|bad) (?:requests?|answers?|responses?)",
        ),
    ),
    (
        Topic.PLACEMENT,
        (
            *("(?:un)?placed", "placements?", r"schedul\w+", "pending", "fits?", "room"),
            r"why (?:is|are|does|do)\b.*\b(?:on|there|here)",
        ),
    ),
    (
        Topic.DOWN,
        (
            *("down", "broken", "unavailable", "un?reachable", "offline", "dead", "unhealthy", r"fail\w*", "wrong"),
            *("problems?", "outages?", "stuck", "trouble", "issues?", "bugs?"),
            "going on",
            "paged?",
            "broke",
            "degraded",
            "incidents?",
            "root cause",
            "culprit",
            "caus(?:e|ed|ing)",
            rf"(?:\w+{_NOT}|{_NOT})\b(?: \S+)? {_WELL}\w*",
        ),
    ),
    (
        Topic.CHANGES,
        (
            *("change", "different", "what(?:'s| is| was)? new", r"happen\w*", r"deploy\w*", "updated?"),
            *("push(?:ed)?", "ship(?:ped)?", "rollouts?", "release[ds]?", "events?", "history"),
            *(r"summar\w+", "recap", "overview", "short version", "catch me up", "went out"),
        ),
    ),
    (Topic.TRAFFIC, ("traffic", "requests?", "rps", "qps", "throughput")),
    (Topic.SETTINGS, ("env", "environment", "variables?", r"config\w*", "settings?", "limits?", "command")),
    (Topic.VERSION, ("versions?", "images?", "revisions?", "tags?")),
    (Topic.ADDRESS, ("urls?", "ports?", "domains?", "address(?:es)?", "hostnames?", "routes?", "reach", "listen\\w*")),
    (Topic.REPLICAS, ("copies", "copy", "replicas?", "instances?", "how many services", "scaled?", "scaling")),
    (Topic.WHERE, ("where", rf"(?:which|what) (?:{_NODE}|computers?)(?=.*\brun)")),
    (Topic.SINCE, ("since when", "how long", "uptime", "when", "what time", "timeline", "how old")),
    (Topic.SERVICES, ("list", "(?:what|which) (?:services|apps)", "what(?:'?s| is) (?:running|deployed)(?! on)")),
    (
        Topic.NODES,
        (
            "nodes?",
            "members?",
            "computers?",
            "machines?",
            "hosts?",
            "servers?",
            "box(?:es)?",
            "in (?:the|this) cluster",
        ),
    ),
    (
        Topic.HEALTH,
        (
            *("how (?:is|are)", "ok", "okay", "healthy", "fine", "status", "health", "state", "doing", "up", "running"),
            *("alive", "alerts?", "well", "alright", "good", "working", "ready", "about", "why"),
            "succe(?:ed|eded|ssful|ssfully)",
            "finish(?:ed)?",
            "fixed",
            "resolved",
            r"recover\w*",
            "back yet",
            "completed?",
            "reachable",
            "online",
            "stopped",
            "check",
        ),
    ),
)
"""The first match wins, so specific topics precede general ones."""

_PLAIN_TEXT: Final = """
    a about after again all also always am an and another any anybody anyone anything application applications apps
    app are aren't as at available be because been before being between big both but by can can't cannot changed
    cluster come comes copies copy could current currently did didn't do does doesn't doing don't done each either
    else enough ever every everybody everyone everything exactly far few for free from full get gets getting give
    given go goes going gone got great had happening has hasn't have haven't having he hello help here hey hi high him
    his how i i'd i'm if in into is isn't it it's its just keep keeps kind know last lately latest least left let like
    little long look looks lot low made make makes many may maybe me might more most much must my need needs never no
    none nor not now of off often ok old on once one ones only or orca other our out over own page per please possible
    present quite ran really recent recently right run running runs say see seem seems service services she should
    show since site so some somebody someone something soon still such suddenly sure tell than thank thanks that
    that's the their them then there there's these they they're thing things this those to today's together too
    totally under until up us use used uses using very want wants was wasn't way we website well were weren't what
    what's whats when where where's which while who who's whose why why's whys will with without won't work works
    would wouldn't yes yet you your dont doesnt isnt cant wont didnt hows wheres idea pls u moment
    project projects container containers valid safe happy normal normally properly correct correctly sync next new back
    accept accepts accepting writes through anywhere whole overall actually set fully almost nearly filling behind night
    connect respond responding answering serving start starting returning throwing giving time lose worry worried
    first begin began started went took take taking put side part users user customers customer clients people
    visitors seeing keeping loading losing hmm oh ugh quick quickly real basically anyway kindly worst biggest main
    reason explain mean means firing open active live prod production system stack we're we've i've here's less
    ago second clue usual eat eats eating hog hogging leak leaking handle handling several related break breaks
    progress previous exact actual level amount left remaining
    already earlier before were times number count close near hit hitting coming staying itself we'll
    nightly daily weekly hourly usage renew renewed daemon shows says showing worked even stuff browser roll wipe
"""
STOP_WORDS: Final = frozenset(_PLAIN_TEXT.split())
"""Words that say nothing about the topic. Any other unknown word may be what the question is about."""

KEYWORDS: Final = tuple(
    dict.fromkeys(re.findall(r"(?<!\\)[a-z]{5,}", " ".join(one for _, words in _WORDS for one in words)))
)
"""The longer keywords, for correcting typos."""


@cache
def _topic_patterns() -> tuple[tuple[Topic, re.Pattern[str]], ...]:
    """Return the pattern of each topic. Compiling them takes about 15 ms, so it waits for the first question."""
    return tuple((topic, re.compile(rf"(?<!\w)(?:{'|'.join(words)})(?!\w)")) for topic, words in _WORDS)


def topics_in(text: str) -> list[Topic]:
    """Return every topic that lower-case `text` mentions."""
    return [topic for topic, pattern in _topic_patterns() if pattern.search(text)]


def supposes_node_loss(text: str) -> bool:
    """Return whether lower-case `text`, with "node" for each node's name, asks what taking a node away would do."""
    return bool(_NODE_LOSS.search(text) and _SUPPOSING.search(text)) and not _PAST.search(text)


def supposes_return(text: str) -> bool:
    """Return whether lower-case `text` is about a node that comes back with its disk."""
    return bool(_FOR_A_WHILE.search(text))


def without_node_loss(text: str) -> str:
    """Remove the words with which `text` asks about taking a node away."""
    return re.sub(rf"{_SUPPOSING.pattern}|\b(?:{_TAKE_AWAY}|cycle)\b", "", text)


def change_kinds_of(text: str) -> tuple[ChangeKind, ...]:
    """Return the kinds of change that `text` asks for. In "what changed since the deploy", it is only a time."""
    asked = re.split(r"\b(?:since|before|after|around)\b", text)[0]
    return tuple(kind for kind, words in _CHANGE_WORDS.items() if re.search(rf"\b(?:{words})\b", asked))


def phrase_words(text: str) -> set[str]:
    """Return the first and last words of the key phrases in `text`, such as "load balancer"."""
    phrases = [match[0].split() for _, pattern in _topic_patterns() for match in pattern.finditer(text)]
    return {word for one in phrases for word in (one[0], one[-1])}


def topic_of(text: str) -> Topic | None:
    """Return the topic of lower-case `text`."""
    return next((topic for topic, pattern in _topic_patterns() if pattern.search(text)), None)
