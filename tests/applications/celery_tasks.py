"""The Celery application of `queues.py`. All settings but the addresses are defaults.

If the environment has SENTINEL_MASTER, Celery asks the nodes as Sentinels for that master, and uses no load balancer.
"""

import os

from celery import Celery

if master := os.environ.get("SENTINEL_MASTER"):
    sentinels = ";".join(f"sentinel://{node}" for node in os.environ["NODES"].split(","))
    app = Celery("celery_tasks", broker=sentinels, backend=sentinels)
    app.conf.broker_transport_options = {"master_name": master}
    app.conf.result_backend_transport_options = {"master_name": master}
else:
    app = Celery("celery_tasks", broker=os.environ["REDIS_URL"], backend=os.environ["REDIS_URL"])


@app.task
def double(number: int) -> int:
    return 2 * number


@app.task
def total(numbers: list[int]) -> int:
    return sum(numbers)
