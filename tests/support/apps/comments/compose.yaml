services:
  isso:
    image: isso:0.14
    restart: unless-stopped
    expose: ["8080"]
    env_file: .env
    volumes:
      - ./isso.cfg:/config/isso.cfg:ro
      - ./db:/db
    x-orca:
      domain: ${DOMAIN}
