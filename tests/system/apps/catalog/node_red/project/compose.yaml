services:
  node-red:
    image: nodered/node-red:${VERSION}
    restart: unless-stopped
    ports: ["1880:1880"]
    volumes:
      - data:/data

volumes:
  data:
