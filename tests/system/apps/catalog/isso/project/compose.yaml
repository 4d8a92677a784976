services:
  isso:
    image: isso:${VERSION}
    restart: unless-stopped
    env_file: .env
    ports: ["8081:8080"]
    volumes:
      - ./isso.cfg:/config/isso.cfg:ro
      - ./db:/db
