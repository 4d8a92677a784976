services:
  rabbitmq:
    image: rabbitmq:${VERSION}
    restart: unless-stopped
    hostname: my-rabbit
    ports: ["5672:5672"]
    healthcheck:
      test: [CMD, rabbitmq-diagnostics, -q, ping]
      interval: 30s
      timeout: 30s
      retries: 3
    volumes:
      - data:/var/lib/rabbitmq

volumes:
  data:
