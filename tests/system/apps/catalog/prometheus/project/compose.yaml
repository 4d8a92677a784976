services:
  prometheus:
    image: prom/prometheus:v${VERSION}
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --web.enable-remote-write-receiver
    ports: ["9090:9090"]
    healthcheck:
      test: [CMD, curl, -fsS, "http://localhost:9090/-/healthy"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml
      - data:/prometheus

volumes:
  data:
