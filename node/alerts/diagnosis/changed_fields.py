"""What a changed field of a spec can break, and how to describe it. No I/O."""

import re
from collections.abc import Iterable
from typing import Final

from node.core.secrets.credential_masking import MASK
from node.core.secrets.redaction import QUOTE_CHARACTERS_MAX, READ_CHARACTERS_MAX, Redact, quotable
from orca.model.alerts.views import AlertRule, CauseKind
from orca.model.deploys.requests import FieldChange, RevisionView
from orca.model.references.mentions import addresses_in

SHORT_VALUE_CHARACTERS: Final = 60
CONTEXT_WORDS: Final = 2
_K = CauseKind
_INERT: Final = re.compile(
    r"(?:labels|replicas|scale|deploy|log|backup|standby|priority|preempts|disconnect|depends_on|"
    r"stop_timeout_s|drain_timeout_s|source\.pull|source\.stop_signal)\b"
)
_PROGRAM: Final = re.compile(r"source\.(?:image|digest|module|command|entrypoint|args)$|(?:files|mounts)\..*content$")
_LIMIT: Final = re.compile(r"^resources|ulimits|_bytes|timeout", re.IGNORECASE)
_PROBES: Final = "^startup|^readiness|^liveness|^healthcheck"
_ADDRESSES: Final = r"host|addr|ur[il]|dsn|(?<![a-z])port|bind|listen|endpoint|upstream|^network|^aliases|^internal"
_PATHS: Final = r"^mounts|^files|(?<![a-z])(?:path|dir|file)"
_CONCURRENCY: Final = "pool|conn|worker|thread|concurren"
_SUBJECTS: Final[dict[CauseKind | AlertRule | None, str]] = {
    AlertRule.REQUESTS_REJECTED: "^routes|^ingress|max|limit|size|quota|allow|auth|token|secret|key$|prefix|origin",
    AlertRule.ROLLOUT_FAILED: f"^placement|{_PROBES}",
    AlertRule.SERVICE_BLOCKED: "^placement",
    AlertRule.UNHEALTHY: _PROBES,
    _K.AUTHENTICATION: "pass|pwd|user|auth|token|secret|credential|key$|dsn|(?:database|db|redis)_ur[il]",
    _K.CERTIFICATE: "cert|ssl|tls",
    _K.CONNECTION_LIMIT: f"{_CONCURRENCY}|clients|^replicas",
    _K.CPU_LIMIT: "cpu",
    _K.DEPENDENCY_UNREACHABLE: _ADDRESSES,
    _K.DISK_FULL: "size_bytes|shm_bytes",
    _K.HEALTH_CHECK: _PROBES,
    _K.LOOPBACK_LISTENER: _ADDRESSES,
    _K.MISSING_FILE: _PATHS,
    _K.MISSING_SECRET: "secret",
    _K.OPEN_FILES_LIMIT: "ulimits",
    _K.OUT_OF_MEMORY: f"mem|heap|{_CONCURRENCY}",
    _K.PERMISSION_DENIED: rf"^source\.(?:user|cap_|privileged)|read_?only|{_PATHS}",
    _K.PORT_IN_USE: _ADDRESSES,
    _K.PROCESS_LIMIT: f"pids|ulimits|{_CONCURRENCY}",
    _K.TIMEOUT: r"^env\..*timeout",
    _K.UNKNOWN_HOST: _ADDRESSES,
    _K.WRONG_PORT: f"{_ADDRESSES}|{_PROBES}",
}
"""For each kind of cause, or symptom without a known cause, the keys of the settings that govern it."""
_SENSITIVE: Final = re.compile("pass|pwd|secret|token|key|credential|authorization", re.IGNORECASE)
_DIGEST: Final = re.compile(r'"(?:sha256|content):[0-9a-f]{64}"')
_TOKEN: Final = re.compile(r"\w(?:[\w.-]*\w)?")
_ORDINARY: Final = re.compile(r"[A-Za-z]+|[\d.]{1,3}")
_QUOTED: Final = re.compile(r"""(?<=["'])[\w.-]+(?=["'])""")


def fields_of(revision: RevisionView) -> list[FieldChange]:
    """Return what a revision changed, without the digest that comes with every other image."""
    has_other_image = any(field.key == "source.image" for field in revision.fields)
    return [field for field in revision.fields if not (has_other_image and field.key == "source.digest")]


def is_inert(field: FieldChange) -> bool:
    """Return whether the field only tells Orca how to manage replicas, so that a program cannot notice it."""
    return _INERT.match(field.key) is not None


def is_program(field: FieldChange) -> bool:
    """Return whether the field is the image, the command or a shipped file, which can change any behaviour."""
    return _PROGRAM.match(field.key) is not None


def raises_limit(field: FieldChange) -> bool:
    """Return whether the field allows more than before, so that undoing it would make matters worse."""
    before, after = field.before.strip('"'), field.after.strip('"')
    return bool(_LIMIT.search(field.key)) and before.isdecimal() and after.isdecimal() and float(after) > float(before)


def governs(field: FieldChange, kinds: Iterable[CauseKind | AlertRule | None]) -> bool:
    """Return whether the field is a setting for one of these kinds of cause, as a memory limit is for an OOM kill."""
    if is_program(field) or raises_limit(field):
        return False
    patterns = [_SUBJECTS[kind] for kind in kinds if kind in _SUBJECTS]
    return any(re.search(pattern, field.key, re.IGNORECASE) for pattern in patterns)


def is_named_in(field: FieldChange, error: str) -> bool:
    """Return whether `error` has the variable's name, or a part of its value that changed."""
    error = error.replace(MASK, "")  # all credentials look alike once they are masked
    tokens = set(_TOKEN.findall(error))
    # An ordinary word or a small number matches by chance, unless the error singles it out.
    names = {token for token in tokens if not _ORDINARY.fullmatch(token)}
    names.update(_QUOTED.findall(error))
    names.update(address.host for address in addresses_in(error))

    changed = set(_TOKEN.findall(field.before)) ^ set(_TOKEN.findall(field.after))
    return field.key.removeprefix("env.") in names or not names.isdisjoint(changed)


def describe_field(field: FieldChange, redact: Redact | None = None) -> str:
    """Describe the change without values that may be secret. Long ones are shown only if `redact` can clean them."""
    key = quotable(field.key)
    verb = "changed" if field.before and field.after else "set" if field.after else "removed"
    if _SENSITIVE.search(f"{field.key} {field.before} {field.after}"):
        return f"{verb} {key} (value not shown)"

    # Secrets go first, because shortening could cut one in two.
    values = [(redact or str)(value[: 2 * READ_CHARACTERS_MAX]) for value in (field.before, field.after)]
    before, after = map(quotable, _differing_parts(*values))
    length_max = QUOTE_CHARACTERS_MAX if redact else SHORT_VALUE_CHARACTERS
    if max(len(before), len(after)) > length_max or _DIGEST.fullmatch(after):
        return f"{verb} {key}"

    if before and after:
        return f"changed {key} from {before} to {after}"
    return f"set {key} to {after}" if after else f"removed {key}, which was {before}"


def _differing_parts(before: str, after: str) -> tuple[str, str]:
    """Shorten two long values, such as commands, to the words that differ and a few around them."""
    if max(len(before), len(after)) <= SHORT_VALUE_CHARACTERS:
        return before, after

    old, new = (value.replace('","', " ").split() for value in (before, after))
    start = end = ""
    while len(old) > CONTEXT_WORDS and old[: CONTEXT_WORDS + 1] == new[: CONTEXT_WORDS + 1]:
        del old[0], new[0]
        start = "… "
    while len(old) > CONTEXT_WORDS and old[-CONTEXT_WORDS - 1 :] == new[-CONTEXT_WORDS - 1 :]:
        del old[-1], new[-1]
        end = " …"
    return start + " ".join(old) + end, start + " ".join(new) + end
