"""Read the `build` section of a Compose service."""

from typing import Final

import msgspec

from orca.model.ids import service_id
from orca.model.images.build import IMAGE_SCHEME, BuildOptions, BuildSpec
from orca.model.spec.connectivity import SERVICE_PREFIX
from orca.specs.build_section import (
    SHARED_KEYS,
    read_name,
    read_names,
    read_secret,
    read_ssh_keys,
    with_context,
    with_shared_keys,
)
from orca.specs.compose.name_value_lists import read_labels, read_pairs
from orca.specs.compose.top_level_declarations import ComposeService
from orca.specs.error_collector import shown
from orca.specs.reader_types import Context
from orca.specs.typed_cursor import Item, Section

BUILD_KEYS: Final = (*SHARED_KEYS, "platforms", "privileged")

BUILD_IGNORED: Final = {
    "cache_to": "the build cache is not exported; it stays on the node",
    "isolation": "ignored: it applies only to Windows containers",
    **dict.fromkeys(("provenance", "sbom"), "ignored: Orca does not push images, so they have no attestations"),
}

BUILD_UNSUPPORTED: Final[dict[str, str]] = {}


def read_build(item: Item, tag: str, service: ComposeService, context: Context) -> BuildSpec | None:
    """Read `build`, which produces the image `tag`."""
    identity = service_id(service.project, service.name)
    build = BuildSpec(service=identity, image=tag, context=".")
    if not item.is_table:
        return with_context(build, item, item.text() or ".", context)
    table = Section(item, BUILD_KEYS, ignored=BUILD_IGNORED, refused=BUILD_UNSUPPORTED, allows_extensions=True)
    options = BuildOptions(
        labels=table.read("labels", read_labels, {}),
        platform=table.read("platforms", _read_platform, None),
        secrets=table.read("secrets", lambda one: _read_secrets(one, service, context), {}),
        ssh_keys=table.read("ssh", lambda one: read_ssh_keys(one, read_labels(one), context), {}),
        entitlements=("security.insecure",) if table.read("privileged", Item.boolean, False) else (),
    )
    args = table.read("args", lambda one: read_pairs(one, context.environment), {})
    contexts = table.read("additional_contexts", lambda one: _read_contexts(one, service), {})
    build = msgspec.structs.replace(build, args=args, options=options)
    return with_shared_keys(build, table, Item.text, contexts, context)


def _entry(table: Item, key: str) -> Item | None:
    found = dict(table.entries()).get(key) if table.is_table else None
    return None if found is None or found.node.value is None else found


def _read_platform(item: Item) -> str | None:
    platforms = read_names(item)
    if len(platforms) > 1:
        item.ignore("only the node's own platform is built, as with `docker compose up`")
    return platforms[0] if len(platforms) == 1 else None


def _read_contexts(item: Item, service: ComposeService) -> dict[str, str]:
    """Read `additional_contexts`, with the image of each `service:NAME` in its place."""
    contexts = {}
    for name, where in read_labels(item).items():
        other = where.removeprefix(SERVICE_PREFIX)
        definition = service.declared.services.get(other)
        if not where:
            item.refuse(f"context {shown(name)} has no location", "NAME=directory, URL, image or service:NAME")
        elif other == where:
            contexts[name] = where
        elif definition is None or other == service.raw_name or _entry(definition, "build") is None:
            item.refuse(f"{shown(other)} is not another service with a build", f"{IMAGE_SCHEME}IMAGE for an image")
        elif other in service.inactive:
            item.refuse(
                f"service {shown(other)} is disabled by its profile", "enable it, with `scale: 0` to only build"
            )
        else:
            image = _entry(definition, "image")
            default = f"{service.project}-{service.names[other]}:latest"
            contexts[name] = IMAGE_SCHEME + ((image and image.text()) or default)
    return contexts


def _read_secrets(item: Item, service: ComposeService, context: Context) -> dict[str, bytes]:
    secrets, definitions = {}, service.declared.secrets
    unused = dict.fromkeys(("uid", "gid", "mode"), "ignored, as by Compose: set it in the Dockerfile's RUN --mount")
    for entry in item.items():
        if entry.is_table:
            table = Section(entry, ("source", "target"), ignored=unused, allows_extensions=True)
            name = table.read("source", read_name, "")
            target = table.read("target", read_name, name)
        else:
            name = target = read_name(entry) or ""
        if name not in definitions:
            entry.refuse(f"secret {shown(name)} is not declared at the top level", "a name under `secrets:`")
            continue
        others = ("name", "labels", "external", "content", "driver", "driver_opts", "template_driver")
        definition = Section(definitions[name], ("file", "environment", *others), allows_extensions=True)
        if (value := read_secret(definition, context)) is not None:
            secrets[target] = value
    return secrets
