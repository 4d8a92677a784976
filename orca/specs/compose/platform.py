"""Read the `platform` of a Compose service."""

from msgspec.structs import replace

from orca.model.images.build import BuildSpec
from orca.model.nodes.architectures import ARCHITECTURES, linux_architectures
from orca.model.spec.service import ServiceSpec
from orca.specs.typed_cursor import Item, Section


def with_platform(spec: ServiceSpec, build: BuildSpec | None, section: Section) -> tuple[ServiceSpec, BuildSpec | None]:
    """Limit the service to the nodes of its platform, and build its image for that platform, as Compose does."""
    platform = section.read("platform", _read_platform, None)
    if platform is None:
        return spec, build

    (architecture,) = linux_architectures([platform])
    spec = replace(spec, placement=replace(spec.placement, architecture=architecture))
    if build is not None and build.options.platform is None:
        build = replace(build, options=replace(build.options, platform=platform))
    return spec, build


def _read_platform(item: Item) -> str | None:
    """Return a platform with a known architecture, or None if the value asks for no particular one."""
    platform = (item.text() or "").strip().lower()
    if platform in {"", "linux"}:
        return None
    if "/" not in platform:
        platform = f"linux/{platform}"
    if not linux_architectures([platform]):
        item.ignore(f"ignored: nodes run linux/ARCHITECTURE, which is one of {', '.join(ARCHITECTURES)}")
        return None
    return platform
