"""Keys of a Compose service that Orca supports, ignores or rejects, with the reason or alternative."""

from typing import Final

from orca.specs.container_options import COMPOSE_KEYS

SERVICE_KEYS: Final = (
    *("image", "build", "environment", "env_file", "ports", "expose", "volumes", "tmpfs", "volumes_from"),
    *("depends_on", "healthcheck", "deploy", "restart", "labels", "label_file", "secrets", "configs", "profiles"),
    *("networks", "network_mode", "container_name", "links", "external_links"),
    *("stop_grace_period", "logging", "mem_limit", "cpus", "pids_limit", "scale", "pull_policy", "isolation"),
    "platform",
    *COMPOSE_KEYS,
    "x-orca",
)

SERVICE_IGNORED: Final = {
    "attach": "only affects the output of `docker compose up`",
    "develop": "only affects local development",
    "pull_refresh_after": "tags are resolved when you deploy",
    **dict.fromkeys(("cpu_count", "cpu_percent", "credential_spec"), "only affects Windows containers"),
}

SERVICE_UNSUPPORTED: Final = {
    "provider": "create the resource separately, and pass its address in environment",
    "models": "run the model as a service",
    "pre_start": "run the command as a service, and depend on it with condition: service_completed_successfully",
}

DEPLOY_KEYS: Final = ("mode", "replicas", "resources", "update_config", "placement", "restart_policy", "labels")

DEPLOY_IGNORED: Final = {
    "endpoint_mode": "Orca's proxy and DNS balance traffic across replicas",
    "rollback_config": "a failed rollout stops and the old replicas keep serving",
}
