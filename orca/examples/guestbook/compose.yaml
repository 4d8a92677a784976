# nginx in front of a Flask app, with Postgres and Redis. See README.md.
name: guestbook

services:
  web:
    image: nginx:stable
    restart: unless-stopped
    expose: ["80"]
    volumes:
      - ./nginx.conf:/etc/nginx/nginx.conf:ro
    depends_on:
      app: { condition: service_healthy }
    deploy:
      replicas: 2
    labels:
      orca.domain: ${DOMAIN:-guestbook.localhost}
      orca.health: /healthz

  app:
    build: ./app
    restart: unless-stopped
    expose: ["8000"]
    environment:
      DATABASE_URL: postgresql://postgres:${POSTGRES_PASSWORD:-guestbook}@db/postgres
      REDIS_URL: redis://cache
    depends_on:
      db: { condition: service_healthy }
      cache: { condition: service_healthy }
    deploy:
      replicas: 2
    labels:
      orca.health: /version

  db:
    image: postgres:15
    restart: unless-stopped
    environment:
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:-guestbook}
    volumes:
      - db-data:/var/lib/postgresql/data
    healthcheck:
      test: ["CMD", "pg_isready", "-h", "127.0.0.1", "-U", "postgres"]
      interval: 5s
      start_period: 2m
      start_interval: 1s

  cache:
    image: redis:7
    restart: unless-stopped
    # The image declares /data as a volume, which would tie this disposable cache to one host.
    tmpfs: /data
    healthcheck:
      test: ["CMD", "redis-cli", "ping"]
      interval: 5s

volumes:
  db-data:
