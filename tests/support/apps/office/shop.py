"""A web app that keeps its orders in Redis."""

import flask
import redis

app = flask.Flask(__name__)
store = redis.Redis("redis", decode_responses=True)


@app.post("/orders/<name>")
def add_order(name):
    store.sadd("orders", name)
    return "", 201


@app.get("/orders")
def list_orders():
    return sorted(store.smembers("orders"))


@app.get("/address")
def client_address():
    return flask.request.remote_addr
