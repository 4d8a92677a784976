services:
  rabbitmq:
    image: rabbitmq:${VERSION}
    restart: unless-stopped
    hostname: my-rabbit
    ports: ["5672:5672"]
    volumes:
      - data:/var/lib/rabbitmq

volumes:
  data:
