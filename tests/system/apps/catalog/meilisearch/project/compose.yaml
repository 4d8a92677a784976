services:
  meilisearch:
    image: getmeili/meilisearch:v${VERSION}
    restart: unless-stopped
    environment:
      MEILI_MASTER_KEY: a-long-test-phrase
    ports: ["7700:7700"]
    healthcheck:
      test: [CMD, curl, -fsS, "http://localhost:7700/health"]
    volumes:
      - ./meili_data:/meili_data
