services:
  minio:
    image: minio/minio:${VERSION}
    restart: unless-stopped
    command: server /data --console-address ":9001"
    environment:
      MINIO_ROOT_USER: editor
      MINIO_ROOT_PASSWORD: a-long-test-phrase
    ports: ["9000:9000", "9001:9001"]
    healthcheck:
      test: [CMD, mc, ready, local]
      interval: 5s
      timeout: 5s
      retries: 5
    volumes:
      - ./data:/data
