"""The options of a container, each defined once for service files, Compose files and API requests. No I/O."""

import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec

from orca.model.spec.connectivity import SERVICE_PREFIX, options_of
from orca.model.spec.container_options import NO_OPTIONS, BlockIo, ContainerOptions, DeviceRequest, Hook
from orca.model.spec.service import ContainerImage, ServiceSpec, Ulimit
from orca.model.units import BYTES_MAX
from orca.specs import container_option_readers as readers
from orca.specs.container_option_readers import read_names, read_settings, read_text
from orca.specs.error_collector import Fault, shown
from orca.specs.field_short_syntax import read_argv
from orca.specs.gpu import read_device_requests
from orca.specs.reader_types import Context, note_origins
from orca.specs.service_file_fields import read_ulimits
from orca.specs.typed_cursor import Item, Section
from orca.specs.value_checks import (
    HOST_NAME,
    SERVICE_MODE,
    Check,
    addresses,
    between,
    is_address,
    mac_address,
    matching,
    texts,
    words,
)

_PLAIN_IMAGE: Final = ContainerImage(image="")


@dataclass(frozen=True)
class Option:
    """One option. `key` is its name in files and, unless `field` is given, in `ContainerImage` or its `options`.

    `compose` is its key in a Compose service if that differs, or None if it is written elsewhere. `engine` names the
    field of Docker's host configuration (or, after `/`, of the request itself) that takes the value as it is.
    """

    key: str
    read: Callable[[Item], Any]
    check: Check | None = None
    engine: str = ""
    field: str = ""
    compose: str | None = ""

    @property
    def name(self) -> str:
        """The name of its field."""
        return self.field or self.key

    @property
    def is_extended(self) -> bool:
        """Whether its field is in `ContainerOptions`."""
        return self.name in ContainerOptions.__struct_fields__

    @property
    def path(self) -> str:
        """The path of its field in a spec."""
        return f"source.options.{self.name}" if self.is_extended else f"source.{self.name}"

    @property
    def compose_key(self) -> str | None:
        """Its key in a Compose service."""
        return None if self.compose is None else self.compose or self.key


def _ulimits(path: str, limits: tuple[Ulimit, ...]) -> Iterator[Fault]:
    for index, limit in enumerate(limits):
        if not re.fullmatch(r"[a-z]{1,20}", limit.name):
            yield Fault(f"{path}[{index}]", f"invalid ulimit {shown(limit.name)}", "a name such as nofile")
        if not (-1 <= limit.soft <= 2**53 and -1 <= limit.hard <= 2**53):
            yield Fault(f"{path}[{index}]", "the limit is out of range", "-1 (no limit) to 2**53")
        elif limit.hard != -1 and (limit.soft == -1 or limit.soft > limit.hard):
            yield Fault(f"{path}[{index}]", "the soft limit exceeds the hard limit", "soft <= hard")


def _absolute(path: str, value: str) -> Iterator[Fault]:
    yield from texts(path, value)
    if not value.startswith("/"):
        yield Fault(path, f"{shown(value)} is not absolute", "a path that starts with /")


def _hooks(path: str, hooks: tuple[Hook, ...]) -> Iterator[Fault]:
    for index, hook in enumerate(hooks):
        if not hook.command:
            yield Fault(f"{path}[{index}]", "the hook has no command", "command: ./script.sh")
        yield from texts(f"{path}[{index}]", (*hook.command, hook.user, hook.working_dir))
        yield from texts(f"{path}[{index}]", hook.environment)


def _block_io(path: str, config: BlockIo) -> Iterator[Fault]:
    for weight in filter(None, (config.weight, *config.weight_device.values())):
        yield from between(10, 1000)(path, weight)
    for table in msgspec.structs.astuple(config)[1:]:
        for device, amount in table.items():
            if not device.startswith("/") or not 0 <= amount <= BYTES_MAX:
                yield Fault(path, f"invalid limit for device {shown(device)}", "{ path: /dev/sda, rate: 1000 }")


def _device_requests(path: str, requests: tuple[DeviceRequest, ...]) -> Iterator[Fault]:
    for one in requests:
        yield from texts(path, (one.driver, *one.device_ids, *one.capabilities))
        yield from texts(path, one.options)
        if one.count is not None:
            yield from between(1, 64, " devices")(path, one.count)
            if one.device_ids:
                yield Fault(path, "count and device_ids exclude each other", "one of them")


def _is_host_entry(entry: str) -> bool:
    name, _, address = entry.partition(":")
    return bool(re.fullmatch(r"[\w.*-]{1,253}", name, re.ASCII)) and (is_address(address) or address == "host-gateway")


def _is_security_option(text: str) -> bool:
    if not text.startswith("seccomp={"):
        others = r"no-new-privileges([:=]([01]|[Tt]rue|TRUE|[Ff]alse|FALSE))?|(apparmor|label|writable-cgroups)[:=].+"
        return bool(re.fullmatch(rf"{others}|seccomp[:=](unconfined|builtin)|systempaths[:=]unconfined", text))
    try:
        msgspec.json.decode(text.removeprefix("seccomp="))
    except ValueError, RecursionError:
        return False
    return True


_capabilities: Final = matching(r"[A-Za-z_]{1,40}", "capability", "a name such as NET_ADMIN")
_host_only: Final = matching("host", "mode", "host")
_microseconds: Final = between(-1, 2**53, " microseconds")
_domains: Final = matching(rf"\.|{HOST_NAME}", "domain", "a name such as example.com", 253)

OPTIONS: Final = (
    Option("command", read_argv, texts),
    Option("entrypoint", read_argv, texts),
    Option("user", read_text, texts, "/User"),
    Option("working_dir", read_text, _absolute, "/WorkingDir"),
    Option(
        "hostname",
        read_text,
        matching(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,62}", "hostname", "letters, digits, '_', '.', '-'", 63),
        "/Hostname",
    ),
    Option("domainname", read_text, _domains, "/Domainname"),
    Option("init", Item.boolean),
    Option("tty", Item.boolean, None, "/Tty"),
    Option("stdin_open", Item.boolean, None, "/OpenStdin"),
    Option(
        "stop_signal",
        readers.read_signal,
        matching(r"(?:SIG)?[A-Z][A-Z0-9]{1,9}(?:[+-][0-9]{1,2})?|[0-9]{1,2}", "signal", "a name such as SIGTERM"),
        "/StopSignal",
    ),
    Option("post_start", readers.read_hooks, _hooks),
    Option("pre_stop", readers.read_hooks, _hooks),
    Option("annotations", read_settings, texts, "Annotations"),
    Option("log_driver", read_text, texts, compose=None),
    Option("log_options", read_settings, texts, compose=None),
    # Privileges
    Option("privileged", Item.boolean),
    Option("read_only", Item.boolean),
    Option("cap_add", Item.strings, _capabilities),
    Option("cap_drop", Item.strings, _capabilities),
    Option(
        "security_opt",
        Item.strings,
        matching(_is_security_option, "security option", "no-new-privileges, seccomp=..., apparmor=..., label=..."),
    ),
    Option("group_add", read_names, texts, "GroupAdd"),
    Option(
        "sysctls",
        read_settings,
        matching(
            r"(net|fs[./]mqueue)[./].+|kernel[./](msg(max|mnb|mni)|sem|shm(all|max|mni|_rmid_forced)|domainname)",
            "container sysctl",
            "net.*, fs.mqueue.*, kernel.shm*, kernel.msg*, kernel.sem; set others on the host",
        ),
        "Sysctls",
    ),
    Option("oci_runtime", read_text, words, "Runtime", compose="runtime"),
    Option("use_api_socket", Item.boolean),
    # Devices
    Option(
        "devices",
        readers.read_device_mappings,
        matching(r"/[^:]*(:/[^:]*)?(:[rwm]{1,3})?|[\w.-]+/[\w.-]+=.+", "device", "/dev/dri or /dev/sda:/dev/xvda:r"),
    ),
    Option(
        "device_cgroup_rules",
        Item.strings,
        matching(r"[abc] ([0-9]+|\*):([0-9]+|\*) [rwm]{1,3}", "device rule", "a rule such as 'c 189:* rmw'"),
        "DeviceCgroupRules",
    ),
    Option("gpus", read_device_requests, _device_requests),
    # Namespaces
    Option("pid", read_text, matching(f"host|{SERVICE_MODE}", "mode", "host or service:NAME"), "PidMode"),
    Option(
        "ipc",
        read_text,
        matching(f"host|none|private|shareable|{SERVICE_MODE}", "mode", "host, none, private, shareable, service:NAME"),
        "IpcMode",
    ),
    Option("uts", read_text, _host_only, "UTSMode"),
    Option("userns_mode", read_text, _host_only, "UsernsMode"),
    Option("cgroup", read_text, matching("host|private", "mode", "host or private"), "CgroupnsMode"),
    Option("cgroup_parent", read_text, texts, "CgroupParent"),
    # Limits
    Option("ulimits", read_ulimits, _ulimits),
    Option("shm_size", readers.read_size, between(1, BYTES_MAX, " bytes"), "ShmSize", field="shm_bytes"),
    Option("memswap_limit", readers.read_limit, between(-1, BYTES_MAX, " bytes"), "MemorySwap"),
    Option("mem_swappiness", Item.integer, between(0, 100), "MemorySwappiness"),
    Option("mem_reservation", readers.read_size, None, "MemoryReservation"),
    Option("oom_kill_disable", Item.boolean, None, "OomKillDisable"),
    Option("oom_score_adj", Item.integer, between(-1000, 1000), "OomScoreAdj"),
    Option("cpu_shares", Item.integer, between(1, 2**18), "CpuShares"),
    Option("cpu_period", readers.read_microseconds, between(1000, 10**6, " microseconds"), "CpuPeriod"),
    Option("cpu_quota", readers.read_microseconds, _microseconds, "CpuQuota"),
    Option("cpu_rt_period", readers.read_microseconds, _microseconds, "CpuRealtimePeriod"),
    Option("cpu_rt_runtime", readers.read_microseconds, _microseconds, "CpuRealtimeRuntime"),
    Option("cpuset", read_text, matching(r"\d+(-\d+)?(,\d+(-\d+)?)*", "CPU list", "such as 0-3 or 0,2"), "CpusetCpus"),
    Option("blkio_config", readers.read_block_io, _block_io),
    Option("storage_opt", read_settings, texts, "StorageOpt"),
    # Names and addresses
    Option(
        "extra_hosts",
        readers.read_extra_hosts,
        matching(_is_host_entry, "host entry", "name:address, for example db:10.0.0.5 or outside:host-gateway"),
    ),
    Option("dns", read_names, addresses, "Dns"),
    Option("dns_search", read_names, _domains, "DnsSearch"),
    Option("dns_opt", read_names, matching(r"\S+", "resolver option", "such as timeout:2"), "DnsOptions"),
    Option("mac_address", read_text, mac_address, "/MacAddress"),
)

SERVICE_FILE_KEYS: Final = tuple(option.key for option in OPTIONS)
COMPOSE_KEYS: Final = tuple(option.compose_key for option in OPTIONS if option.compose_key)


def read_options(section: Section, context: Context, origins: dict[str, Item], *, is_compose: bool) -> dict[str, Any]:
    """Read the options in a service's table, as arguments of `ContainerImage`."""
    plain: dict[str, Any] = {}
    extended: dict[str, Any] = {}
    for option in OPTIONS:
        key = option.compose_key if is_compose else option.key
        if key is not None and (item := section.get(key)) is not None:
            note_origins(origins, option.path, item)
            if (value := option.read(item)) is not None:
                (extended if option.is_extended else plain)[option.name] = value
    if (item := section.get("security_opt")) is not None:
        extended["security_opt"] = tuple(_with_profile(text, item, context) for text in extended["security_opt"])
    options = ContainerOptions(**extended)
    return plain if options == NO_OPTIONS else {**plain, "options": options}


def _with_profile(text: str, item: Item, context: Context) -> str:
    """Replace the path of a seccomp profile by its content, as Docker's own clients do."""
    found = re.fullmatch(r"seccomp[:=](?!unconfined$|builtin$|\{)(.+)", text)
    content = None if found is None else context.files.load(item, found[1])
    if found is None or content is None:
        return text
    try:
        return "seccomp=" + msgspec.json.encode(msgspec.json.decode(content, type=dict)).decode()
    except (ValueError, RecursionError) as problem:
        item.refuse(f"{shown(found[1])} is not a seccomp profile: {problem}", "a JSON file")
        return text


def given_options(image: ContainerImage) -> Iterator[tuple[Option, Any]]:
    """Yield each option that is not at its default, with its value."""
    for option in OPTIONS:
        holder, default = (image.options, NO_OPTIONS) if option.is_extended else (image, _PLAIN_IMAGE)
        if holder is not None and (value := getattr(holder, option.name)) != getattr(default, option.name):
            yield option, value


def find_option_faults(spec: ServiceSpec, image: ContainerImage) -> Iterator[Fault]:
    """Validate each option, and the combinations that Docker rejects."""
    for option, value in given_options(image):
        if isinstance(value, str) and value.startswith("container:") and option.key in {"pid", "ipc"}:
            yield Fault(option.path, "a container outside Orca may not be on the same host", f"{SERVICE_PREFIX}NAME")
        elif option.check is not None:
            yield from option.check(option.path, value)
    yield from find_memory_conflicts(spec)
    options = options_of(spec)
    for key in ("cpu_period", "cpu_quota"):
        if getattr(options, key) > 0 and spec.resources.cpu_milli is not None:
            yield Fault(f"source.options.{key}", f"{key} cannot be combined with a CPU limit", "one of them")


def find_memory_conflicts(spec: ServiceSpec) -> Iterator[Fault]:
    """Check the swap limit and the soft limit against the memory limit."""
    options, memory = options_of(spec), spec.resources.memory_bytes
    if options.memswap_limit > 0 and (memory is None or options.memswap_limit < memory):
        message = "memswap_limit is memory plus swap, so it needs a memory limit that is not higher"
        yield Fault("source.options.memswap_limit", message, "at least the memory limit, or -1")
    if options.mem_reservation and not 6 * 2**20 <= options.mem_reservation <= (memory or BYTES_MAX):
        yield Fault("source.options.mem_reservation", "the reservation must be from 6 MiB to the memory limit")
