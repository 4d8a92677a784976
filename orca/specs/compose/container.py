"""Read the container settings of a Compose service: image, process, resources and logging."""

import math
import re
from decimal import Decimal
from typing import Final

from orca.model.images.build import BuildSpec
from orca.model.spec.connectivity import with_options
from orca.model.spec.container_options import DeviceRequest
from orca.model.spec.service import ContainerImage, LogSpec, PullPolicy, Reservation, Resources, ServiceSpec
from orca.model.units import Bytes, MilliCpu
from orca.specs.compose.build import read_build
from orca.specs.compose.top_level_declarations import ComposeService
from orca.specs.container_option_readers import read_settings, read_size, read_text
from orca.specs.container_options import find_memory_conflicts, read_options
from orca.specs.gpu import exclusive_gpus, read_device_requests
from orca.specs.reader_types import Context
from orca.specs.service_validation import LOG_FILE_BYTES_MIN, LOG_FILES_MAX
from orca.specs.typed_cursor import Item, Section

_PERIODIC_PULL: Final = re.compile(r"daily|weekly|refresh|every_\w+")
_FILE_DRIVERS: Final = ("json-file", "local")
_FILE_LIMITS: Final = ("max-size", "max-file")
_PULL_POLICIES: Final = {
    "always": PullPolicy.ALWAYS,
    "missing": PullPolicy.MISSING,
    "if_not_present": PullPolicy.MISSING,
    "never": PullPolicy.NEVER,
    "build": PullPolicy.NEVER,
}


def read_container(
    section: Section, service: ComposeService, context: Context, origins: dict[str, Item]
) -> tuple[ContainerImage, BuildSpec | None]:
    """Read the image, how to run it, and how to build it."""
    plain = read_options(section, context, origins, is_compose=True)
    plain.setdefault("init", False)
    section.read("isolation", lambda item: item.choice({"default": True, "": True}), None)
    image, building = section.get("image"), section.get("build")
    if image is None and building is None:
        section.item.refuse("the service needs an image or a build", "image: nginx:alpine or build: .")
    if image is not None:
        origins["source.image"] = image
    tag = section.read(
        "image", Item.filled_text, f"{service.project}-{service.name}:latest" if building else "unreadable"
    )
    if building is not None:
        plain["pull"] = PullPolicy.NEVER  # the image exists only locally
    pull = section.read("pull_policy", _read_pull_policy, None)
    if pull is not None:
        plain["pull"] = pull
    return ContainerImage(image=tag, **plain), None if building is None else read_build(building, tag, service, context)


def _read_pull_policy(item: Item) -> PullPolicy | None:
    if isinstance(item.node.value, str) and _PERIODIC_PULL.fullmatch(item.node.value):
        item.ignore("the registry is checked at every deploy, as with pull_policy: always")
        return PullPolicy.ALWAYS
    return item.choice(_PULL_POLICIES)


def _resource_tables(item: Item | None) -> tuple[Section | None, Section | None]:
    """Open the `limits` and `reservations` of `deploy.resources`."""
    if item is None:
        return None, None
    table = Section(item, ("limits", "reservations"), allows_extensions=True)
    ignored = dict.fromkeys(("pids", "generic_resources"), "only Swarm reserves this")
    return (
        table.read("limits", lambda one: Section(one, ("cpus", "memory", "pids"), allows_extensions=True), None),
        table.read(
            "reservations",
            lambda one: Section(one, ("cpus", "memory", "devices"), ignored=ignored, allows_extensions=True),
            None,
        ),
    )


def _device_requests(section: Section, reservations: Section | None) -> tuple[DeviceRequest, ...]:
    reserved = () if reservations is None else reservations.read("devices", read_device_requests, ())
    return reserved or section.read("gpus", read_device_requests, ())


def read_resources(section: Section, item: Item | None) -> Resources:
    """Read `deploy.resources`, falling back to `cpus`, `mem_limit`, `pids_limit` and `mem_reservation`.

    Zero is no limit. As in Compose, a limit is a ceiling and reserves nothing.
    """
    pids = section.read("pids_limit", Item.integer, None)
    cpu, memory = section.read("cpus", _read_cpus, None), section.read("mem_limit", _read_memory, None)
    limits, reservations = _resource_tables(item)
    if limits is not None:
        cpu = limits.read("cpus", _read_cpus, cpu)
        memory = limits.read("memory", _read_memory, memory)
        pids = limits.read("pids", Item.integer, pids)
    resources = Resources(
        cpu_milli=cpu,
        memory_bytes=memory,
        pids_max=pids if pids is not None and pids > 0 else None,
        gpu=exclusive_gpus(_device_requests(section, reservations)),
    )
    return resources.reserving(_read_reservation(section, reservations))


def _read_reservation(section: Section, reservations: Section | None) -> Reservation:
    cpu = MilliCpu(0)
    memory = section.read("mem_reservation", read_size, None) or Bytes(0)
    if reservations is not None:
        cpu = reservations.read("cpus", _read_cpus, None) or cpu
        memory = reservations.read("memory", read_size, None) or memory
    return Reservation(cpu_milli=cpu, memory_bytes=memory)


def _read_cpus(item: Item) -> MilliCpu | None:
    text = str(item.node.value)
    if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]{0,20})?|\.[0-9]{1,20}", text):
        return item.cpu()
    exact = Decimal(text) * 1000
    if exact != math.ceil(exact):
        item.ignore("rounded up to a thousandth of a core")
    return MilliCpu(math.ceil(exact)) or None


def _read_memory(item: Item) -> Bytes | None:
    return None if item.node.value == "-1" else read_size(item)


def with_nested_options(
    spec: ServiceSpec, section: Section, resources: Item | None, origins: dict[str, Item]
) -> ServiceSpec:
    """Add the container options that Compose writes under `deploy.resources` and `logging`."""
    _, reservations = _resource_tables(resources)
    spec = with_options(spec, gpus=() if spec.resources.gpu else _device_requests(section, reservations))
    if reservations is not None:
        for key, field in (("memory", "mem_reservation"), ("devices", "gpus")):
            if (item := reservations.get(key)) is not None:
                origins[f"source.options.{field}"] = item
        if memory := reservations.read("memory", read_size, None):
            spec = with_options(spec, mem_reservation=memory)
    for fault in list(find_memory_conflicts(spec)):  # the memory limit still holds without them
        origins[fault.path].ignore(f"ignored: {fault.message}")
        spec = with_options(spec, **{fault.path.rpartition(".")[2]: 0})
    if (item := section.get("logging")) is None:
        return spec
    origins["source.options.log_driver"] = origins["source.options.log_options"] = item
    driver, options = _read_logging(item)
    if driver == "none":
        item.ignore("driver 'none' is ignored; `orca logs` and jobs need the output")
        return spec
    if driver in _FILE_DRIVERS:
        return with_options(spec, log_options={key: text for key, text in options.items() if key not in _FILE_LIMITS})
    return with_options(spec, log_driver=driver, log_options=options)


def _open_logging(item: Item) -> Section:
    return Section(item, ("driver", "options"), allows_extensions=True)


def _read_logging(item: Item) -> tuple[str, dict[str, str]]:
    table = _open_logging(item)
    return table.read("driver", read_text, "json-file"), table.read("options", read_settings, {})


def read_log(item: Item) -> LogSpec:
    """Read the file size limits from `logging`."""
    (driver, given), options, default = _read_logging(item), _open_logging(item).get("options"), LogSpec()
    if driver not in _FILE_DRIVERS or options is None:
        return default
    pairs = Section(options, (*_FILE_LIMITS, *given))
    size = pairs.read("max-size", Item.size, default.file_bytes_max)
    files = pairs.read("max-file", Item.integer, default.files_max)
    log = LogSpec(file_bytes_max=max(size, LOG_FILE_BYTES_MIN), files_max=min(files, LOG_FILES_MAX))
    if (log.file_bytes_max, log.files_max) != (size, files):
        options.ignore(f"adjusted to Orca's limits: {log.files_max} log files of {log.file_bytes_max} bytes")
    return log
