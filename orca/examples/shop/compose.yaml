# An ordinary Compose file: it works with both `docker compose up` and `orca deploy`.
name: shop

x-service: &service
  image: busybox:stable
  entrypoint: ["/bin/busybox"]
  init: true # BusyBox's servers do not handle SIGTERM
  restart: unless-stopped
  logging:
    driver: json-file
    options: { max-size: "1m", max-file: "2" }

services:
  web:
    <<: *service
    command: ["httpd", "-f", "-p", "8080", "-h", "/www"]
    environment:
      API_URL: "http://api:${API_PORT:-9000}"
      DEBUG: no
    expose: ["8080"]
    networks: [front]
    configs:
      - source: page
        target: /www/index.html
    depends_on:
      api: { condition: service_healthy }
    healthcheck:
      test: ["CMD", "/bin/busybox", "wget", "-q", "-O", "-", "http://127.0.0.1:8080/"]
      interval: 2s
      timeout: 2s
      retries: 3
      start_period: 10s
    deploy:
      replicas: 2
      resources:
        limits: { cpus: "0.25", memory: 64m, pids: 64 }
      update_config: { parallelism: 1, order: start-first }
    labels:
      orca.domain: shop.localhost

  api:
    <<: *service
    command: ["httpd", "-f", "-p", "9000", "-h", "/etc/api"]
    environment:
      - DATABASE=db:5432
    expose: ["9000"]
    networks:
      front:
      back: { aliases: [backend] }
    configs:
      - source: products
        target: /etc/api/products.json
    depends_on:
      db: { condition: service_healthy }
    healthcheck:
      test: ["CMD", "/bin/busybox", "wget", "-q", "-O", "-", "http://127.0.0.1:9000/products.json"]
      interval: 2s
      timeout: 2s
    labels:
      - orca.domain=shop.localhost
      - orca.path=/products.json

  db:
    <<: *service
    command: ["nc", "-ll", "-p", "5432", "-e", "/bin/busybox", "cat"]
    expose: ["5432"]
    networks: [back]
    volumes:
      - data:/var/lib/db
    tmpfs: /run/db:size=1m
    healthcheck:
      test: ["CMD", "/bin/busybox", "nc", "-w", "1", "127.0.0.1", "5432"]
      interval: 2s
      timeout: 3s
      retries: 5
    stop_grace_period: 3s

networks:
  front:
  back:

volumes:
  data:

configs:
  page:
    content: |
      <h1>Shop</h1>
  products:
    file: ./products.json
