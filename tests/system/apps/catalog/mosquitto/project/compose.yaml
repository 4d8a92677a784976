services:
  mosquitto:
    image: eclipse-mosquitto:${VERSION}
    restart: unless-stopped
    ports: ["1883:1883"]
    volumes:
      - ./mosquitto.conf:/mosquitto/config/mosquitto.conf
      - data:/mosquitto/data
      - log:/mosquitto/log

volumes:
  data:
  log:
