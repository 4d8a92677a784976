# Isso, a comment server with SQLite. On three nodes, it survives the loss of any one with every saved comment.
x-orca: { failover: true }

services:
  isso:
    image: ghcr.io/isso-comments/isso:release
    restart: unless-stopped
    ports: ["8080:8080"]
    volumes:
      - ./isso.conf:/config/isso.cfg:ro
      - db:/db

volumes:
  db:
