"""The worker: takes each order from the queue in Redis, and has the outside API charge for it."""

import os
import signal
import sys
import threading
from urllib.request import urlopen

from redis import ConnectionError, Redis

redis = Redis(os.environ["REDIS_HOST"], int(os.environ["REDIS_PORT"]))

# The sidecar cannot know when a worker is between two jobs, so the worker ends by itself.
stopping = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: stopping.set())


def charge(order: bytes) -> None:
    try:
        urlopen(os.environ["PAYMENTS_URL"] + "/charges", order).close()
    except OSError as error:
        print(f"charging failed; the order returns to the queue: {error}", file=sys.stderr)
        redis.rpush("orders", order)
        stopping.wait(1)
    else:
        redis.incr("paid")


while not stopping.is_set():
    try:
        if job := redis.brpop("orders", timeout=1):
            charge(job[1])
    except ConnectionError as error:
        print(f"waiting for Redis: {error}", file=sys.stderr)
        stopping.wait(1)
