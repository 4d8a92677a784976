services:
  meilisearch:
    image: getmeili/meilisearch:v${VERSION}
    restart: unless-stopped
    environment:
      MEILI_MASTER_KEY: a-long-test-phrase
    ports: ["7700:7700"]
    volumes:
      - ./meili_data:/meili_data
