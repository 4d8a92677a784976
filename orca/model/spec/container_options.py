"""Container options that are passed to the engine. `orca.specs.container_options` defines how they are written."""

import msgspec


class _Value(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """Part of a spec: immutable, compared by value and strictly decoded."""


class Hook(_Value, frozen=True):
    """A command that runs in the container after it starts or before it stops."""

    command: tuple[str, ...]
    user: str = ""
    privileged: bool = False
    working_dir: str = ""
    environment: dict[str, str] = {}


class DeviceRequest(_Value, frozen=True):
    """Devices of a driver, shared with other containers. Without `device_ids` or `count`, all of them."""

    driver: str = ""
    count: int | None = None
    device_ids: tuple[str, ...] = ()
    capabilities: tuple[str, ...] = ("gpu",)
    options: dict[str, str] = {}

    @property
    def is_nvidia_gpu(self) -> bool:
        """Whether it asks for the kind of GPU that nodes report."""
        return self.driver in {"", "nvidia"} and "gpu" in self.capabilities


class BlockIo(_Value, frozen=True):
    """Block I/O weights and limits. The tables are by device path."""

    weight: int = 0
    weight_device: dict[str, int] = {}
    device_read_bps: dict[str, int] = {}
    device_write_bps: dict[str, int] = {}
    device_read_iops: dict[str, int] = {}
    device_write_iops: dict[str, int] = {}


class ContainerOptions(_Value, frozen=True):
    """Options with the names and meanings that they have in Compose. Sizes are in bytes, CPU times in microseconds.

    A seccomp profile is inline in `security_opt`, as `seccomp={...}`. `pid` and `ipc` may be `service:NAME`.
    """

    security_opt: tuple[str, ...] = ()
    sysctls: dict[str, str] = {}
    oci_runtime: str = ""
    group_add: tuple[str, ...] = ()
    devices: tuple[str, ...] = ()
    device_cgroup_rules: tuple[str, ...] = ()
    gpus: tuple[DeviceRequest, ...] = ()
    use_api_socket: bool = False
    pid: str = ""
    ipc: str = ""
    uts: str = ""
    userns_mode: str = ""
    cgroup: str = ""
    cgroup_parent: str = ""
    memswap_limit: int = 0
    mem_swappiness: int | None = None
    mem_reservation: int = 0
    oom_kill_disable: bool = False
    oom_score_adj: int = 0
    cpu_shares: int = 0
    cpu_period: int = 0
    cpu_quota: int = 0
    cpu_rt_period: int = 0
    cpu_rt_runtime: int = 0
    cpuset: str = ""
    blkio_config: BlockIo | None = None
    storage_opt: dict[str, str] = {}
    dns: tuple[str, ...] = ()
    dns_search: tuple[str, ...] = ()
    dns_opt: tuple[str, ...] = ()
    domainname: str = ""
    mac_address: str = ""
    tty: bool = False
    stdin_open: bool = False
    annotations: dict[str, str] = {}
    log_driver: str = ""
    log_options: dict[str, str] = {}
    post_start: tuple[Hook, ...] = ()
    pre_stop: tuple[Hook, ...] = ()


NO_OPTIONS = ContainerOptions()
