services:
  nats:
    image: nats:${VERSION}
    restart: unless-stopped
    command: --jetstream --store_dir /data --http_port 8222
    ports: ["4222:4222", "8222:8222"]
    volumes:
      - data:/data

volumes:
  data:
