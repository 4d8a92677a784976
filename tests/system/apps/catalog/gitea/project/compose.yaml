services:
  server:
    image: gitea/gitea:${VERSION}-rootless
    restart: always
    environment:
      INSTALL_LOCK: "true"
    ports: ["3000:3000", "2222:2222"]
    volumes:
      - data:/var/lib/gitea
      - config:/etc/gitea

volumes:
  data:
  config:
