services:
  radicale:
    image: kozea/radicale:${VERSION}
    restart: unless-stopped
    ports: ["5232:5232"]
    volumes:
      - ./config:/etc/radicale:ro
      - data:/var/lib/radicale

volumes:
  data:
