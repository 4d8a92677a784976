"""The base images that BuildKit's output names."""

from node.workloads.images.base_images_from_build_log import BuildInputs

DIGEST = "sha256:" + "a" * 64


def test_bases_come_from_steps_and_named_contexts_but_not_from_a_frontend_or_a_program():
    inputs = BuildInputs()
    for line in (
        "#2 resolve image config for docker-image://docker.io/docker/dockerfile:1",
        f"#3 resolve docker.io/docker/dockerfile:1@{DIGEST} done",
        "#4 [internal] load metadata for docker.io/library/local:1",
        "#5 [context tools] load metadata for tools:2",
        f"#6 [build 1/2] FROM registry.test:5000/base:3@{DIGEST}",
        f"#7 resolve docker.io/library/tools:2@{DIGEST} 0.1s done",
        "#8 0.312 FROM printed:4",
    ):
        inputs.read(line)
    assert inputs.bases == {"local:1": "", "tools:2": DIGEST, "registry.test:5000/base:3": DIGEST}
