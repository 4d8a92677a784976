services:
  files:
    image: python-servers:1
    command: python3 -m wsgidav.server.server_cli --host 0.0.0.0 --port 80 --root /data --auth anonymous
    restart: always
    ports: ["80:80"]
    volumes: ["files:/data"]

  chat:
    image: python-servers:1
    command: python3 -m flask --app /app/chat.py run --host 0.0.0.0 --port 3000
    restart: always
    ports: ["3000:3000"]
    volumes: [".:/app", "chat:/data"]

  shop:
    image: python-servers:1
    command: python3 -m flask --app /shop.py run --host 0.0.0.0
    restart: always
    ports: ["8000:5000"]
    volumes: ["./shop.py:/shop.py:ro"]

  redis:
    image: redis:7
    restart: always
    volumes: ["redis:/data"]

  broker:
    image: rabbitmq:3
    restart: always
    ports: ["5672:5672"]
    volumes: ["broker:/var/lib/rabbitmq"]

  git:
    image: git-server:1
    restart: always
    environment:
      PUBLIC_KEY: ${PUBLIC_KEY}
    ports: ["2222:22"]
    volumes: ["git:/git"]

volumes:
  files:
  chat:
  redis:
  broker:
  git:
