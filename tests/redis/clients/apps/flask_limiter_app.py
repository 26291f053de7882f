"""Flask-Limiter: two servers at different nodes enforce one limit, with each strategy."""

from concurrent.futures import ThreadPoolExecutor

from common import url
from flask import Flask
from flask_limiter import Limiter


def server(node, strategy):
    app = Flask(__name__)
    app.limiter = Limiter(lambda: strategy, app=app, storage_uri=url(node), strategy=strategy)

    @app.route("/")
    @app.limiter.limit("50 per day")
    def index():
        return "hello"

    return app


for strategy in ["fixed-window", "moving-window", "sliding-window-counter"]:
    servers = [server(0, strategy), server(1, strategy)]
    with ThreadPoolExecutor(8) as pool:
        statuses = list(pool.map(lambda n: servers[n % 2].test_client().get("/").status_code, range(120)))
    assert (statuses.count(200), statuses.count(429)) == (50, 70), (strategy, statuses)
    servers[0].limiter.reset()
    assert servers[1].test_client().get("/").status_code == 200
