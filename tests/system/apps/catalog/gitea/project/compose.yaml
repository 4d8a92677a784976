services:
  server:
    image: gitea/gitea:${VERSION}-rootless
    restart: always
    environment:
      INSTALL_LOCK: "true"
    ports: ["3000:3000", "2222:2222"]
    healthcheck:
      test: [CMD, curl, -fsS, "http://localhost:3000/api/healthz"]
      interval: 10s
      timeout: 5s
      retries: 10
    volumes:
      - data:/var/lib/gitea
      - config:/etc/gitea

volumes:
  data:
  config:
