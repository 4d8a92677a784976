# A host in a sandbox can create this container, but may not start it.
services:
  mighty:
    image: orca-test-web:1
    privileged: true
    network_mode: host
