# With unstartable.yaml, this uses every key of a service that Orca supports, except NOT_COMPARED of test_like_compose.py.
x-app: &app
  image: orca-test-web:1
  command: [sh, -c, "trap 'sleep 0.3; exit 0' TERM INT; while :; do sleep 1 & wait; done"]

include:
  - included.yaml

services:
  plain:
    <<: *app

  web:
    image: orca-test-web:1
    init: true
    expose: ["8080"]
    env_file: version.env

  once:
    image: orca-test-web:1
    command: ["true"]
    restart: "no"

  process_options:
    extends: {file: included.yaml, service: template}
    container_name: ${NAME}-named
    entrypoint: [env, A=b]
    user: "1000:1000"
    group_add: ["20"]
    working_dir: /tmp
    hostname: box
    domainname: example.test
    tty: true
    stdin_open: true
    init: true
    stop_signal: SIGINT
    stop_grace_period: 7s
    restart: unless-stopped
    runtime: runc
    isolation: default
    platform: linux/${ARCHITECTURE}
    pull_policy: never
    environment: {PLAIN: text, EMPTY: "", DOLLAR: "$$HOME", INHERITED: }
    env_file: app.env
    labels: {team: shop}
    label_file: app.labels
    annotations: {com.example.note: hello}
    post_start: [{command: [touch, /tmp/started]}]
    pre_stop: [{command: ["true"]}]
    healthcheck: {test: [CMD, "true"], interval: 1s, timeout: 2s, retries: 4, start_period: 1s}
    logging: {driver: json-file, options: {max-size: 1m, max-file: "2", tag: shop}}
    depends_on: {plain: {condition: service_started}, once: {condition: service_completed_successfully}}
    # With these, an init cannot signal a child that has switched users. Compose runs one all the same.
    cap_drop: [ALL]
    cap_add: [SETUID, SETGID]

  limits:
    <<: *app
    read_only: true
    security_opt: ["no-new-privileges:true"]
    sysctls: {net.core.somaxconn: 1024}
    devices: ["/dev/null:/dev/nothing:rw"]
    device_cgroup_rules: ["c 189:* rmw"]
    cgroup: private
    cgroup_parent: docker
    userns_mode: host
    ipc: shareable
    cpus: 0.5
    cpu_shares: 512
    cpuset: "0"
    mem_limit: 200m
    mem_reservation: 20m
    mem_swappiness: 10
    oom_kill_disable: false
    oom_score_adj: 100
    pids_limit: 99
    shm_size: 32m
    ulimits: {nofile: {soft: 1000, hard: 2000}, nproc: 500}
    blkio_config: {weight: 300}
    restart: on-failure:3
    networks: [inside]

  swarm_style:
    <<: *app
    cpu_period: 50000
    cpu_quota: 25000
    memswap_limit: 300m
    deploy:
      mode: replicated
      replicas: 2
      labels: {only.for: swarm}
      resources: {limits: {memory: 100m, pids: 50}, reservations: {memory: 10m}}
      restart_policy: {condition: any}
      update_config: {parallelism: 1}
      placement: {max_replicas_per_node: 2}

  storage:
    <<: *app
    use_api_socket: true
    tmpfs: [/scratch, "/small:size=1m,mode=1770"]
    volumes:
      - data:/data
      - exact:/exact:ro
      - outside:/outside
      - /anonymous
      - ./config.yml:/app/config.yml
      - ./app.conf:/etc/app.conf
      - ./site:/site:ro
      - ${HOST_DIRECTORY}/present:/present:rw
      - ${HOST_DIRECTORY}/missing:/missing
      - /run/${NAME}:/run/bus:ro
      - /run/${NAME}.d/app.sock:/run/app.sock
      - /etc/hostname:/etc/host-name:ro
      - {type: volume, source: driven, target: /driven, volume: {nocopy: true}}
      - {type: bind, source: "${HOST_DIRECTORY}/missing-too", target: /missing-too, bind: {create_host_path: true}}
      - {type: tmpfs, target: /long, tmpfs: {size: 2m}}
    configs: [{source: settings, target: /settings.ini}]
    secrets: [password]

  sharing:
    <<: *app
    uts: host
    network_mode: service:limits
    pid: service:limits
    ipc: service:limits

  borrower:
    <<: *app
    network_mode: none
    volumes_from: ["template:ro"]
    profiles: [chosen]
    scale: 1

  connected:
    <<: *app
    ports: ["${PORT}:80", "127.0.0.1:${PORT}:53/udp", "81"]
    expose: ["82"]
    dns: [192.0.2.53]
    dns_search: [example.test]
    dns_opt: ["timeout:2"]
    extra_hosts: ["far.test:192.0.2.7"]
    links: ["plain:neighbour"]
    external_links: ["elsewhere:far"]
    networks:
      default: {aliases: [front]}
      fixed: {ipv4_address: "${SUBNET}.9"}

  built:
    command: [sh, -c, "trap 'exit 0' TERM; while :; do sleep 1 & wait; done"]
    build:
      context: ./site
      dockerfile: Recipe
      args: {FLAVOUR: mint}
      target: base
      labels: {built.by: shop}

networks:
  inside: {internal: true, labels: {team: shop}, attachable: true}
  fixed:
    driver: bridge
    driver_opts: {com.docker.network.driver.mtu: "1400"}
    ipam: {config: [{subnet: "${SUBNET}.0/24"}]}

volumes:
  data:
  exact: {name: "${NAME}-exact"}
  outside: {name: "${NAME}-outside", external: true}
  driven: {driver: local, driver_opts: {type: tmpfs, device: tmpfs}}

configs:
  settings: {file: ./app.conf}

secrets:
  password: {file: ./password.txt}
