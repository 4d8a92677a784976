services:
  template:
    image: orca-test-web:1
    command: [sh, -c, "trap 'sleep 0.3; exit 0' TERM INT; while :; do sleep 1 & wait; done"]
    volumes: ["/etc/hostname:/etc/host-name:ro"]
