x-orca: { history: true }
services:
  web:
    image: python:3.11-slim
    command: [sh, -ec, 'eval "$$MIGRATION"; exec python3 /app.py']
    restart: always
    env_file: release.env
    volumes: ["./app.py:/app.py:ro", "./mailer.py:/mailer.py:ro", "data:/data", "/srv/inbox:/inbox"]
    x-orca: { port: 80, domain: notes.test }
  relay:
    image: python:3.11-slim
    command: sleep infinity
    init: true
    depends_on: [web]
    volumes: ["/srv/inbox:/inbox"]
volumes:
  data:
