x-app: &app
  build: .
  restart: unless-stopped
  env_file: .env
  environment:
    ALLOWED_HOSTS: "*"
    DATABASE_URL: postgres://docs:${POSTGRES_PASSWORD}@db/docs
    CELERY_BROKER_URL: redis://:${REDIS_PASSWORD}@redis:6379/0
  depends_on:
    db: { condition: service_healthy }
    redis: { condition: service_healthy }

services:
  web:
    <<: *app
    ports: ["8000:8000"]
    volumes:
      - media:/app/media

  worker:
    <<: *app
    command: python3 -m celery -A config worker --concurrency 1 --loglevel info
    volumes:
      - media:/app/media

  redis:
    image: redis:7
    restart: unless-stopped
    command: redis-server --appendonly yes --requirepass ${REDIS_PASSWORD}
    healthcheck:
      test: [CMD-SHELL, "redis-cli -a ${REDIS_PASSWORD} --no-auth-warning ping | grep PONG"]
      interval: 10s
      timeout: 5s
      retries: 5
    volumes:
      - redis:/data

  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_USER: docs
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD}
    healthcheck:
      test: [CMD-SHELL, pg_isready -U docs]
      interval: 10s
      timeout: 5s
      retries: 5
    volumes:
      - pgdata:/var/lib/postgresql/data
      - ./init.sql:/docker-entrypoint-initdb.d/init.sql:ro

volumes:
  media:
  redis:
  pgdata:
