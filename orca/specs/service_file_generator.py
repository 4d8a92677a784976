"""Generate a service file from a sentence, using rules and an image catalog. No I/O.

Every assumption gets a comment, unrecognized words are reported, and passwords become secrets that the user must set.
The result is validated by the same loader as any deploy.
"""

import re
from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from orca.errors import InvalidRequestError, InvalidSpecError
from orca.model.ids import DEFAULT_PROJECT, ProjectName, SecretId
from orca.model.secrets.references import referenced_secrets, secret_id, secrets_of
from orca.model.spec.service import ServiceSpec
from orca.specs.image_catalog import CATALOG, NAMES, KnownImage
from orca.specs.sentence_parser import ParsedPrompt, RequestedService, parse_prompt
from orca.specs.text_loader import load_text

_SECRET_NAMED: Final = re.compile(r"(?i)password|passwd|secret|token|private|credential|(?:^|_)(?:key|pass|pwd)$")
_EXAMPLE: Final = 'orca generate "3 replicas of nginx on example.com with 128 MB"'


class Generated(msgspec.Struct, frozen=True, kw_only=True):
    """A generated file and its specs. `secrets` must be set before deploying; `left_out` lists unrecognized words."""

    text: str
    specs: tuple[ServiceSpec, ...]
    secrets: tuple[SecretId, ...] = ()
    left_out: tuple[str, ...] = ()


class _Lines:
    """Builder for commented TOML lines."""

    def __init__(self, project: str) -> None:
        self.lines: list[str] = []
        self.secrets = f"{project}/" if project else ""

    def put(self, key: str, value: object, why: str = "") -> None:
        text = f"{key} = {_toml(value)}"
        self.lines.append(f"{text.ljust(34)} # {why}" if why else text)

    def note(self, text: str) -> None:
        self.lines.append(f"# {text}" if text else "")

    def head(self, name: str) -> None:
        self.lines.append(name)


def generate(sentence: str) -> Generated:
    """Generate the file for `sentence`. Raises InvalidRequestError if it names no image or the result is invalid."""
    wishes = parse_prompt(sentence)
    if not wishes.services:
        raise InvalidRequestError(
            _no_image_message(wishes), hint=f"{_EXAMPLE}; any image works, such as ghcr.io/acme/web:3"
        )
    services = _with_links(wishes.services)
    project = ProjectName(wishes.project or DEFAULT_PROJECT)
    lines = _Lines(wishes.project)
    if wishes.project:
        lines.put("project", wishes.project)
        lines.note("")
    for number, wish in enumerate(services):
        if number:
            lines.note("")
        _service(lines, wish, services)
    text = "\n".join(lines.lines) + "\n"
    try:
        loaded = load_text(text, filename="generated.toml")
    except InvalidSpecError as error:
        wrong = error.problems[0]
        allowed = f"; allowed: {wrong.allowed}" if wrong.allowed else ""
        raise InvalidRequestError(
            f"the described service is invalid: {wrong.message}{allowed}", hint=_EXAMPLE
        ) from error
    secrets = dict.fromkeys(secret_id(project, name) for spec in loaded.specs for name in secrets_of(spec))
    return Generated(text=text, specs=loaded.specs, secrets=tuple(secrets), left_out=wishes.left_out)


def _no_image_message(wishes: ParsedPrompt) -> str:
    import difflib

    near = [close for word in wishes.left_out for close in difflib.get_close_matches(word, NAMES, n=1, cutoff=0.75)]
    if near:
        return f"no image recognized; did you mean {' or '.join(dict.fromkeys(near))}?"
    return f"no image recognized; give an image reference or one of {', '.join(CATALOG)}"


def _with_links(wishes: Sequence[RequestedService]) -> list[RequestedService]:
    """Add required databases that were not requested, and make the names unique."""
    found = list(wishes)
    for wish in wishes:
        link = CATALOG[wish.known].link if wish.known else None
        if link is not None and not any(one.known in link.to for one in found):
            found.append(RequestedService(known=link.to[0], name=f"{wish.name}-db"))
    seen: dict[str, int] = {}
    for wish in found:
        seen[wish.name] = count = seen.get(wish.name, 0) + 1
        if count > 1:
            wish.name = f"{wish.name}-{count}"
    return found


def _service(lines: _Lines, wish: RequestedService, services: Sequence[RequestedService]) -> None:
    known = CATALOG.get(wish.known) or KnownImage(image=wish.image, memory="256Mi")
    keeps = wish.has_volume is not False and bool(known.keeps) and (not known.is_cache or bool(wish.has_volume))
    if wish.volumes or (wish.has_volume and not known.keeps):
        keeps = True
    is_alone = wish.is_alone or (keeps and known.is_alone)
    lines.head("[[service]]")
    lines.put("name", wish.name)
    _image(lines, wish, known)
    _running(lines, wish, known, is_alone=is_alone)
    _networking(lines, wish, known)
    if keeps:
        paths = wish.volumes or _data_paths(wish, known)
        volumes = [
            f"{wish.name}{'' if not number else f'-{number + 1}'}-data:{path}" for number, path in enumerate(paths)
        ]
        guessed = not wish.volumes and not known.keeps
        why = "assumed: where the image stores its data" if guessed else "outlives the replica and stays on its node"
        lines.put("volumes", volumes, why)
    elif known.keeps and not known.is_cache:
        lines.note("no volume: data is lost when the replica is replaced")
    _tables(lines, wish, known, services)


def _data_paths(wish: RequestedService, known: KnownImage) -> list[str]:
    """Return where the requested version of an image stores its data."""
    if wish.known == "postgres" and wish.tag:
        # From 18 on, the image refuses to start with the earlier mount. A tag without a number is the newest release.
        major = re.match(r"\d{1,3}", wish.tag)
        if major is None or int(major[0]) >= 18:
            return ["/var/lib/postgresql"]
    return list(known.keeps) or ["/data"]


def _image(lines: _Lines, wish: RequestedService, known: KnownImage) -> None:
    if not wish.known:
        lines.put("image", wish.image)
    elif wish.tag:
        lines.put("image", f"{known.image.rpartition(':')[0]}:{wish.tag}", "check that this tag exists")
    else:
        lines.put("image", known.image, known.note if "latest" in known.image else "")
    if known.note and "latest" not in known.image:
        lines.note(known.note)
    if wish.command:
        lines.put("command", ["sh", "-c", wish.command])
    elif known.command:
        lines.put("command", list(known.command))


def _running(lines: _Lines, wish: RequestedService, known: KnownImage, *, is_alone: bool) -> None:
    if wish.schedule:
        lines.put("schedule", wish.schedule, "minute hour day month weekday, in UTC")
        return
    if is_alone:
        why = "as requested" if wish.is_alone else "replicas cannot share its data"
        lines.put("singleton", True, f"at most one replica at a time: {why}")
        if (wish.replicas or 1) > 1:
            lines.note(f"{wish.replicas} replicas were requested, but that requires {wish.name}'s own clustering")
    elif wish.replicas is not None:
        lines.put("replicas", wish.replicas)


def _networking(lines: _Lines, wish: RequestedService, known: KnownImage) -> None:
    if wish.schedule:
        return
    port = wish.port or known.port
    if port is None and (wish.domains or wish.health):
        port = 8080
        lines.put("port", port, "assumed: the port the program listens on in its container")
    elif port is not None:
        lines.put("port", port)
    if len(wish.domains) == 1:
        lines.put("domain", wish.domains[0], "served by every node; point DNS at any of them")
    elif wish.domains:
        lines.put("domains", wish.domains, "served by every node; point DNS at any of them")
    if wish.health:
        lines.put("health", wish.health)
    elif known.is_ready_by_port:
        lines.put("readiness", {"tcp": port})
    elif isinstance(known.health, tuple):
        lines.put("readiness", {"exec": list(known.health), "interval": "10s", "timeout": "5s"})
    elif known.health and known.is_alone:
        lines.put("readiness", {"http": known.health}, "readiness only, so a slow first start is not killed")
    elif known.health:
        lines.put("health", known.health)


def _tables(lines: _Lines, wish: RequestedService, known: KnownImage, services: Sequence[RequestedService]) -> None:
    env = _environment(wish, known, services)
    if env:
        lines.note("")
        lines.head("[service.env]")
        for key, value in env.items():
            secrets = referenced_secrets(value)
            lines.put(key, value, f"set it first: orca secrets set {lines.secrets}{secrets[0]}" if secrets else "")
    lines.note("")
    lines.head("[service.resources]")
    lines.put("memory", wish.memory or known.memory, "" if wish.memory else "assumed: a starting point")
    if wish.cpu:
        lines.put("cpu", wish.cpu)
    if wish.gpus:
        lines.put("gpu", wish.gpus, "exclusive; use { count, model, memory } to choose devices")


def _environment(wish: RequestedService, known: KnownImage, services: Sequence[RequestedService]) -> dict[str, str]:
    """Merge the image's required variables, those that link services, and those in the sentence."""
    found = {key: value.replace("NAME", _word(wish.name)) for key, value in known.env.items()}
    if known.link is not None:
        other = next(one for one in services if one.known in known.link.to)
        for key, value in known.link.env.items():
            is_secret = "${" in value
            found[key] = value.replace("HOST", _word(other.name) if is_secret else other.name)
    for one in services:
        link = CATALOG[one.known].link if one.known else None
        if link is not None and known.database_env and wish.known in link.to:
            found[known.database_env] = link.database
    for key, value in wish.env.items():
        is_secret = _SECRET_NAMED.search(key) is not None and "${" not in value
        found[key] = f"${{secrets.{_word(wish.name)}_{key.lower()}}}" if is_secret else value
    return found


def _word(name: str) -> str:
    return name.replace("-", "_")


def _toml(value: object) -> str:
    """Encode an inline TOML value. JSON strings are valid TOML once DEL is escaped."""
    if isinstance(value, Mapping):
        return "{ " + ", ".join(f"{key} = {_toml(one)}" for key, one in value.items()) + " }"
    if isinstance(value, list):
        return "[" + ", ".join(map(_toml, value)) + "]"
    return msgspec.json.encode(value).decode().replace("\x7f", "\\u007f")
