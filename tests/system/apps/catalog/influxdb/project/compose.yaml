services:
  influxdb:
    image: influxdb:${VERSION}
    restart: unless-stopped
    ports: ["8086:8086"]
    healthcheck:
      test: [CMD, curl, -fsS, "http://localhost:8086/ping"]
    volumes:
      - data:/var/lib/influxdb

volumes:
  data:
