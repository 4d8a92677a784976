services:
  influxdb:
    image: influxdb:${VERSION}
    restart: unless-stopped
    ports: ["8086:8086"]
    volumes:
      - data:/var/lib/influxdb

volumes:
  data:
