"""Point the variables of a cloned service at its preview's domains. Never blocks.

An app that keeps the address of production rejects the preview's requests, or sends its visitors and their writes to
production. Someone who starts a preview without the files cannot edit those variables.
"""

import re
from collections.abc import Collection

from consensus.state.queries.previews.specs import own_domain
from orca.model.ids import ProjectName
from orca.model.spec.service import ServiceSpec

_HOST_NAME = re.compile(r"(?<![\w.@-])(?:[\w-]+\.)+[A-Za-z][\w-]*(?![\w.@-])")
"""A whole name. It is not a subdomain's end, an IP address or a part of a mail address."""


def renamed_variables(spec: ServiceSpec, domains: Collection[str], preview: ProjectName) -> dict[str, str]:
    """Return the new values of those variables of `spec` that name one of the source's `domains`."""

    def rename(found: re.Match[str]) -> str:
        name = found[0].lower()
        return own_domain(preview, name) if name in domains else found[0]

    renamed = {}
    for name, value in spec.env.items():
        new_value = _HOST_NAME.sub(rename, value)
        if new_value != value:
            renamed[name] = new_value
    return renamed
