"""Put a spec's container options into a create request. No I/O."""

from typing import Any, Final

import msgspec

from node.runtime.docker.ownership import LABEL_POST_START, LABEL_PRE_STOP
from orca.model.spec.container_options import NO_OPTIONS, BlockIo, ContainerOptions, DeviceRequest
from orca.model.spec.service import ContainerImage
from orca.specs.container_options import given_options

API_SOCKET: Final = "/var/run/docker.sock"
_UNMASKED: Final = ("systempaths=unconfined", "systempaths:unconfined")
"""Docker's clients implement this security option; the engine does not know it."""


def apply_options(body: dict[str, Any], image: ContainerImage) -> None:
    """Add the options of `image` to the create request `body`."""
    host = body["HostConfig"]
    for option, value in given_options(image):
        if option.engine:
            (body if option.engine.startswith("/") else host)[option.engine.lstrip("/")] = value
    options = image.options or NO_OPTIONS
    if options.security_opt:
        host["SecurityOpt"] = [one for one in options.security_opt if one not in _UNMASKED]
        if any(one in _UNMASKED for one in options.security_opt):
            host.update(MaskedPaths=[], ReadonlyPaths=[])
    if options.log_driver:
        host["LogConfig"] = {"Type": options.log_driver, "Config": {}}
    host["LogConfig"]["Config"].update(options.log_options)
    if options.blkio_config is not None:
        host.update(_block_io(options.blkio_config))
    if options.use_api_socket and not any(mount["Target"] == API_SOCKET for mount in host["Mounts"]):
        host["Mounts"].append({"Type": "bind", "Source": API_SOCKET, "Target": API_SOCKET})
    _add_devices(host, options)
    for label, hooks in ((LABEL_POST_START, options.post_start), (LABEL_PRE_STOP, options.pre_stop)):
        if hooks:
            body["Labels"][label] = msgspec.json.encode(hooks).decode()


def _add_devices(host: dict[str, Any], options: ContainerOptions) -> None:
    requests = [_device_request(one) for one in options.gpus]
    if named := [one for one in options.devices if not one.startswith("/")]:
        requests.append({"Driver": "cdi", "DeviceIDs": named})
    if requests:
        host["DeviceRequests"] = [*host.get("DeviceRequests", ()), *requests]
    if mapped := [_device(one) for one in options.devices if one.startswith("/")]:
        host["Devices"] = mapped


def _device(text: str) -> dict[str, str]:
    source, *rest = text.split(":")
    permissions = rest.pop() if rest and not rest[-1].startswith("/") else "rwm"
    return {"PathOnHost": source, "PathInContainer": rest[0] if rest else source, "CgroupPermissions": permissions}


def _device_request(request: DeviceRequest) -> dict[str, Any]:
    return {
        "Driver": request.driver,
        "Count": request.count or (0 if request.device_ids else -1),
        "DeviceIDs": request.device_ids,
        "Capabilities": [request.capabilities],
        "Options": request.options,
    }


def _block_io(config: BlockIo) -> dict[str, Any]:
    rates = {
        "BlkioDeviceReadBps": config.device_read_bps,
        "BlkioDeviceWriteBps": config.device_write_bps,
        "BlkioDeviceReadIOps": config.device_read_iops,
        "BlkioDeviceWriteIOps": config.device_write_iops,
    }
    return {
        "BlkioWeight": config.weight,
        "BlkioWeightDevice": [{"Path": path, "Weight": weight} for path, weight in config.weight_device.items()],
        **{field: [{"Path": path, "Rate": rate} for path, rate in table.items()] for field, table in rates.items()},
    }
