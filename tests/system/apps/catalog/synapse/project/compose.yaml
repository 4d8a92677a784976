services:
  generate:
    image: matrixdotorg/synapse:v${VERSION}
    command: generate
    environment:
      SYNAPSE_SERVER_NAME: chat.test
      SYNAPSE_REPORT_STATS: "no"
    volumes:
      - data:/data

  synapse:
    image: matrixdotorg/synapse:v${VERSION}
    restart: unless-stopped
    depends_on:
      generate: { condition: service_completed_successfully }
    ports: ["8008:8008"]
    volumes:
      - data:/data

volumes:
  data:
