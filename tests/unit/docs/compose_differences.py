"""Every way in which a project differs between Docker Compose and Orca.

`tests/process/daemon/like_compose/` fails for any other difference, and for one that no longer exists. To write
the list into orca/docs/compose.md, run `python -m tests.unit.docs.compose_differences`.
"""

import re
from typing import NamedTuple

from tests.unit.docs.pages import DOCS

PAGE = DOCS / "compose.md"
REGENERATE = "python -m tests.unit.docs.compose_differences"
NETWORK = r"\S+ NetworkSettings\.Networks\.\w+\."


class Difference(NamedTuple):
    """`facts` are regular expressions for the facts of the comparison that this explains."""

    subject: str
    text: str
    reason: str
    facts: tuple[str, ...]


DIFFERENCES = (
    Difference(
        "Restarts",
        "The node applies the [restart policy](deploys.md#compose-restart-policies). It also restarts a container "
        "after `docker kill`, and after a crash if the file sets no policy",
        "Docker must not start a replica that has moved to another node",
        (r"\S+ HostConfig\.RestartPolicy\..*", "process_options-1 runs after docker kill"),
    ),
    Difference(
        "Health checks",
        "The node [runs them](deploys.md#compose-health-checks), so Docker shows no health",
        "Traffic and rollouts on every node follow the result",
        (r"\S+ Config\.Healthcheck\..*", r"\S+ State\.Health\.Status"),
    ),
    Difference(
        "Updates",
        "A new container [usually starts first](deploys.md#rollouts). A one-shot that has completed keeps no stopped "
        "container, and runs again only if it has changed",
        "No request fails, and a deploy that changes nothing does nothing",
        ("web-1 overlaps with its successor", "once-1 runs again", "once-1 after stop"),
    ),
    Difference(
        "Images",
        "A container names its image by ID, and a node builds it",
        "Every node runs [the same image](images.md), whatever its tag means there",
        (r"\S+ Config\.Image", "built-1 Image"),
    ),
    Difference(
        "Variables",
        "`ORCA_SERVICE` and [a few others](service-toml.md) are added. `use_api_socket` passes no registry logins",
        "A replica can tell which one it is, and your logins stay on your machine",
        (r"\S+ Config\.Env\.ORCA_(SERVICE|ALLOCATION|NODE|SLOT)", r"storage-1 Config\.Env\.DOCKER_CONFIG"),
    ),
    Difference(
        "Labels",
        "Of Compose's labels, a container has `project`, `service`, `container-number` and `oneoff`. Orca adds "
        "`orca.*`",
        "Tools find the container, but `docker compose down` leaves it alone",
        (
            r"\S+ Config\.Labels\.orca\..*",
            r"\S+ Config\.Labels\.com\.docker\.compose\.(config-hash|depends_on|image.*|project\..*|version)",
            NETWORK + r"Network\.Labels\.(orca|com\.docker\.compose)\..*",
        ),
    ),
    Difference(
        "Volumes",
        "One without a `name` is `orca-PROJECT-NAME` in Docker. An anonymous one gets a name too, and is used again "
        "after `orca down`",
        "Data moves between nodes, and never mixes with that of Compose",
        (r"storage-1 Mounts\./(data|anonymous|driven)\.(Name|Source)",),
    ),
    Difference(
        "Networks",
        "One without a `name` is `orca-PROJECT-NAME` in Docker, and has [a subnet for each host]"
        "(networking-reference.md#container-addresses)",
        "Addresses are unique in the cluster",
        (
            r"\S+ HostConfig\.NetworkMode",
            NETWORK + r"Network\.(Name|Attachable)",
            r"\S+ NetworkSettings\.Networks\.(default|inside)\.(IPAMConfig\.IPv4Address|Network\.IPAM\.Config\..*)",
        ),
    ),
    Difference(
        "Names",
        "The node is the first name server. A service has [more names](dns.md#names), which resolve to an address of "
        "its own",
        "They lead to replicas on any node, also after a rollout",
        (r"\S+ HostConfig\.Dns(Search|Options)?", r"\S+ Mounts\./etc/resolv\.conf\..*", NETWORK + "Links"),
    ),
    Difference(
        "Published ports",
        'They obey the host\'s firewall, and are on IPv6 only as `"[::]:8080:80"`. A port without a host port is '
        "not published",
        "A service may move to any host, so nothing opens there that the file does not name",
        (
            r"connected-1 HostConfig\.PortBindings\.80/tcp\.0\.HostIp",
            r"connected-1 \w+\.Port\w+\.(80/tcp\.1|81/tcp)\..*",
        ),
    ),
    Difference(
        "Logs",
        "Unless `logging` says otherwise, Docker keeps three JSON files of 10 MiB. Driver `none` is ignored",
        "The node reads them for [`orca logs`](logs.md), and a full disk would stop every project on it",
        (r"\S+ HostConfig\.LogConfig\.Config\.max-(size|file)",),
    ),
    Difference(
        "Your files",
        "Configs, secrets and [relative binds](storage-reference.md#kinds-of-mount) are copies from the time of "
        "the deploy",
        "They are on your machine, and the container is not",
        (r"storage-1 Mounts\./(settings\.ini|run/secrets/password)\.Source",),
    ),
)


def render(text):
    """Return `text` with the current table after the marker. Raises AssertionError if that is missing."""
    marker = f"<!-- generated by `{REGENERATE}` -->\n"
    rows = "".join(f"| {row.subject} | {row.text} | {row.reason} |\n" for row in DIFFERENCES)
    table = f"{marker}\n| Subject | In Orca | Why |\n|---|---|---|\n{rows}"
    text, count = re.subn(rf"{re.escape(marker)}(\n(\|.*\n)+)?", lambda _: table, text)
    assert count == 1, marker
    return text


if __name__ == "__main__":
    PAGE.write_text(render(PAGE.read_text()))
