services:
  mongo:
    image: mongo:${VERSION}
    restart: always
    ports: ["27017:27017"]
    volumes:
      - data:/data/db

volumes:
  data:
