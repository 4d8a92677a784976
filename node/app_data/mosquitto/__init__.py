"""Start Mosquitto so that it saves each change at once, instead of every 30 minutes."""
