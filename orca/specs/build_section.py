"""Read the `build` section of a service: the TOML form, and the keys that Compose shares with it."""

import posixpath
import re
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from orca.model.ids import ProjectName, ServiceName, service_id
from orca.model.images.build import (
    ENTITLEMENTS,
    IMAGE_SCHEME,
    NAME_PATTERN,
    NETWORKS,
    SECRET_BYTES_MAX,
    URL_PATTERN,
    BuildOptions,
    BuildSpec,
)
from orca.specs.error_collector import shown
from orca.specs.field_short_syntax import read_hosts, resolve_path
from orca.specs.reader_types import Context
from orca.specs.service_file_fields import read_ulimits
from orca.specs.typed_cursor import Item, Section

SHARED_KEYS: Final = (
    *("context", "dockerfile", "dockerfile_inline", "args", "target", "additional_contexts", "secrets", "ssh"),
    *("network", "entitlements", "extra_hosts", "labels", "tags", "no_cache", "no_cache_filter", "pull"),
    *("cache_from", "shm_size", "ulimits"),
)


def read_build(item: Item, tag: str, name: ServiceName, project: ProjectName, context: Context) -> BuildSpec | None:
    """Read `build`, which produces the image `tag`."""
    build = BuildSpec(service=service_id(project, name), image=tag, context=".")
    if not item.is_table:
        return with_context(build, item, item.filled_text() or ".", context)
    table = Section(item, (*SHARED_KEYS, "platform"))
    options = BuildOptions(
        labels=table.read("labels", Item.string_map, {}),
        platform=table.read("platform", read_name, None),
        secrets=table.read("secrets", lambda one: _read_secrets(one, context), {}),
        ssh_keys=table.read("ssh", lambda one: read_ssh_keys(one, one.string_map(), context), {}),
    )
    build = msgspec.structs.replace(build, args=table.read("args", Item.string_map, {}), options=options)
    contexts = table.read("additional_contexts", Item.string_map, {})
    return with_shared_keys(build, table, Item.filled_text, contexts, context)


def with_shared_keys(
    build: BuildSpec, table: Section, text: Callable[[Item], str | None], contexts: Mapping[str, str], context: Context
) -> BuildSpec | None:
    """Add the settings that both formats write alike. `contexts` is the value of `additional_contexts`."""
    table.exclusive("dockerfile", "dockerfile_inline")
    named, local = _split_contexts(table.get("additional_contexts") or table.item, contexts, context)
    options = msgspec.structs.replace(
        build.options,
        dockerfile_text=table.read("dockerfile_inline", Item.filled_text, ""),
        named_contexts=named,
        local_contexts=tuple(local),
        network=table.read("network", _read_network, "default"),
        entitlements=(*build.options.entitlements, *table.read("entitlements", _read_entitlements, ())),
        extra_hosts=table.read("extra_hosts", read_hosts, ()),
        tags=table.read("tags", read_names, ()),
        no_cache=table.read("no_cache", Item.boolean, False),
        no_cache_stages=table.read("no_cache_filter", read_names, ()),
        pull=table.read("pull", Item.boolean, False),
        cache_from=table.read("cache_from", _read_cache_sources, ()),
        shm_bytes=table.read("shm_size", Item.size, 0),
        ulimits=table.read("ulimits", read_ulimits, ()),
    )
    build = msgspec.structs.replace(
        build,
        dockerfile=table.read("dockerfile", text, "") or "Dockerfile",
        target=table.read("target", text, "") or None,
        options=options,
        directories=tuple(local.values()),
    )
    return with_context(build, table.get("context") or table.item, table.read("context", text, "") or ".", context)


def with_context(build: BuildSpec, item: Item, where: str, context: Context) -> BuildSpec | None:
    """Set the context to the directory or URL `where`."""
    if not re.match(URL_PATTERN, where):
        path = _directory(item, where, context)
        return None if path is None else msgspec.structs.replace(build, context=path)
    if posixpath.isabs(build.dockerfile):
        item.refuse("a remote context cannot use a local Dockerfile", "a path in the repository, or dockerfile_inline")
    if not _is_public(item, where):
        return None
    return msgspec.structs.replace(build, context=where, options=msgspec.structs.replace(build.options, url=where))


def _is_public(item: Item, url: str) -> bool:
    if re.match(r"https?://[^/]*@", url):
        item.refuse(
            "the URL contains credentials, which would appear in the build output and in the node's process list",
            "the URL without them, and the token in a build secret named GIT_AUTH_TOKEN",
        )
        return False
    return True


def _directory(item: Item, where: str, context: Context) -> str | None:
    if "://" in where:
        item.refuse(
            f"cannot build from {shown(where.partition('://')[0] + '://')}", "a directory, or a Git or HTTP URL"
        )
        return None
    return resolve_path(item, where, context.directory, context.environment)


def _split_contexts(item: Item, contexts: Mapping[str, str], context: Context) -> tuple[dict[str, str], dict[str, str]]:
    """Return the contexts that the engine fetches, and the local directories."""
    named, local = {}, {}
    for name, where in contexts.items():
        if not is_name(item, name):
            continue
        if where.startswith(IMAGE_SCHEME) or re.match(URL_PATTERN, where):
            if _is_public(item, where):
                named[name] = where
        elif (path := _directory(item, where, context)) is not None:
            local[name] = path
    return named, local


def is_name(item: Item, name: str) -> bool:
    """Return whether `name` can name an image, stage, context or secret. If not, record a problem."""
    if not re.match(NAME_PATTERN, name):
        item.refuse(f"{shown(name)} is not a valid name", "letters, digits and _ . : / @ -")
        return False
    return True


def read_name(item: Item) -> str | None:
    """Read the name of an image, stage, platform or secret."""
    name = item.filled_text()
    return name if name is not None and is_name(item, name) else None


def read_names(item: Item) -> tuple[str, ...]:
    """Read one name or a list of them."""
    return tuple(filter(None, map(read_name, item.items_or_one())))


def _read_network(item: Item) -> str | None:
    name = item.text()
    if name and name not in NETWORKS:
        item.refuse(f"BuildKit cannot attach a build to network {shown(name)}", ", ".join(NETWORKS))
    return name or None


def _read_entitlements(item: Item) -> tuple[str, ...]:
    return tuple(filter(None, (one.choice({name: name for name in ENTITLEMENTS}) for one in item.items())))


def _read_cache_sources(item: Item) -> tuple[str, ...]:
    images = []
    for entry in item.items():
        image = (entry.text() or "").removeprefix("type=registry,ref=")
        if re.match(NAME_PATTERN, image):
            images.append(image)
        else:
            entry.ignore("this cache is ignored; a node can import a build cache only from a registry")
    return tuple(images)


def _read_secrets(item: Item, context: Context) -> dict[str, bytes]:
    values = {
        name: read_secret(Section(entry, ("file", "environment")), context)
        for name, entry in item.entries()
        if is_name(entry, name)
    }
    return {name: value for name, value in values.items() if value is not None}


def read_secret(definition: Section, context: Context) -> bytes | None:
    """Read a build secret from its `file` or `environment`. It goes to the builder, and not into the release."""
    source = definition.exclusive("file", "environment")
    if source is None:
        definition.item.refuse("a build secret needs a file or a variable", "file or environment")
    if source is None or (text := source.filled_text()) is None:
        return None
    if source is definition.get("file"):
        return _read_file(source, text, context)
    try:
        value = context.environment[text]  # by index, or the project would store it; see `WatchedVariables`
    except KeyError:
        source.ignore(f"variable {shown(text)} is not set, so the build secret is empty")
        return b""
    source.spend(characters=len(value))
    return value.encode(errors="surrogateescape")


def read_ssh_keys(item: Item, paths: Mapping[str, str], context: Context) -> dict[str, bytes]:
    """Read the private key files in `paths`, by ID."""
    keys = {}
    for name, path in paths.items():
        if not path:
            item.refuse(
                "an SSH agent cannot be forwarded to the node that builds",
                f"a key file without a passphrase: {name}=~/.ssh/deploy_key",
            )
        elif is_name(item, name) and (key := _read_file(item, path, context)) is not None:
            keys[name] = key
    return keys


def _read_file(item: Item, path: str, context: Context) -> bytes | None:
    where = resolve_path(item, path, context.directory, context.environment) if path.startswith("~") else path
    content = None if where is None else context.files.load(item, where, is_remembered=False)
    if content is not None and len(content) > SECRET_BYTES_MAX:
        item.refuse(f"file {shown(path)} is too large for a build secret", f"up to {SECRET_BYTES_MAX // 1024} KiB")
        return None
    return content
