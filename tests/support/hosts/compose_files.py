"""Deploy a Compose project that a test has as a dictionary."""

import json


def deploy_compose(machine, name, compose, *options):
    """Write the file into the directory `name` on `machine`, and deploy it from there. That must succeed."""
    machine.path(name).mkdir(exist_ok=True)
    machine.path(f"{name}/compose.yaml").write_text(json.dumps(compose, indent=2))
    return machine.orca("deploy", f"{name}/compose.yaml", *options).good()
