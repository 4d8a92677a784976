"""GPU requests: `gpu = 1` in a service file, `devices` and `gpus` in a Compose file."""

from orca.model.spec.container_options import DeviceRequest
from orca.model.spec.gpu import GpuRequest
from orca.specs.container_option_readers import read_names, read_settings
from orca.specs.typed_cursor import Item, Section


def read_gpu(item: Item) -> GpuRequest | None:
    """Read a device count or `{ count, model, memory }`."""
    if not item.is_table:
        count = item.integer()
        return None if count is None else GpuRequest(count=count)
    table = Section(item, ("count", "model", "memory"))
    return GpuRequest(
        count=table.read("count", Item.integer, 1),
        model=table.read("model", Item.filled_text, ""),
        memory_bytes=table.read("memory", Item.size, None),
    )


def read_device_requests(item: Item) -> tuple[DeviceRequest, ...]:
    """Read `all` or a list of device requests."""
    if item.is_list:
        return tuple(_read_request(one) for one in item.items())
    return (DeviceRequest(),) if item.choice({"all": True}) else ()


def _read_request(item: Item) -> DeviceRequest:
    keys = ("driver", "count", "device_ids", "capabilities", "options")
    table = Section(item, keys, allows_extensions=item.node.is_loose)
    count = table.get("count")
    return DeviceRequest(
        driver=table.read("driver", Item.text, ""),
        count=None if count is None or count.node.value in ("all", "-1", -1) else count.integer(),
        device_ids=table.read("device_ids", read_names, ()),
        capabilities=table.read("capabilities", Item.strings, ()) or ("gpu",),
        options=table.read("options", read_settings, {}),
    )


def exclusive_gpus(requests: tuple[DeviceRequest, ...]) -> GpuRequest | None:
    """Return the reservation for a plain number of NVIDIA GPUs, or None for any other request."""
    if len(requests) != 1 or not requests[0].is_nvidia_gpu or requests[0].device_ids or requests[0].count is None:
        return None
    return GpuRequest(count=requests[0].count)
