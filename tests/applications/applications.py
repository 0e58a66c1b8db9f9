"""Python applications and clients, as their users write them. `run.py` starts this and kills leaders meanwhile."""

import os
import uuid

import django
import flask
import flask_session
import limits
import redis
from django.conf import settings
from django.core.cache import cache, caches
from django.http import JsonResponse
from django.test import Client
from django.urls import path
from redis.backoff import ConstantBackoff
from redis.exceptions import ClusterDownError, TryAgainError
from redis.retry import Retry
from steps import run

URL = os.environ["REDIS_URL"]
NODES = [node.split(":") for node in os.environ["NODES"].split(",")]


class DjangoCache:
    """The cache of Django with its own backend for Redis."""

    def step(self, number):
        cache.set(f"page{number}", {"number": number}, 600)
        assert cache.get(f"page{number}") == {"number": number}
        cache.set_many({f"a{number}": 1, f"b{number}": 2})
        assert cache.get_many([f"a{number}", f"b{number}"]) == {f"a{number}": 1, f"b{number}": 2}
        assert cache.add(f"page{number}", "other") is False
        assert cache.touch(f"page{number}", 1200)
        cache.delete(f"b{number}")
        cache.get_or_set("hits", 0, None)
        cache.incr("hits")

    def check(self, steps):
        pages = cache.get_many([f"page{number}" for number in range(steps)])
        assert len(pages) == steps, f"{len(pages)} of {steps} pages"
        assert cache.get_many([f"b{number}" for number in range(steps)]) == {}
        # A client repeats a command whose reply was lost.
        assert cache.get("hits") >= steps


class DjangoRedis:
    """The cache of Django with django-redis, which also has locks and removes keys by pattern."""

    def step(self, number):
        store = caches["django-redis"]
        store.set(f"page{number}", {"number": number}, timeout=600)
        assert store.get(f"page{number}") == {"number": number}
        assert store.ttl(f"page{number}") > 500
        store.set_many({f"old{number}-{part}": part for part in "ab"})
        store.delete_pattern(f"old{number}-*", itersize=1000)
        assert store.get_many([f"old{number}-a", f"old{number}-b"]) == {}
        # A step that failed may have left its lock.
        with store.lock(f"lock-{uuid.uuid4()}", timeout=600):
            pass

    def check(self, steps):
        pages = caches["django-redis"].get_many([f"page{number}" for number in range(steps)])
        assert len(pages) == steps, f"{len(pages)} of {steps} pages"


class DjangoSessions:
    """Sessions of Django in its cache."""

    def __init__(self):
        self.browser = Client()

    def step(self, number):
        answer = self.browser.get(f"/add/{number}").json()
        assert answer["numbers"] == list(range(number + 1)), answer

    def check(self, steps):
        assert self.browser.get(f"/add/{steps - 1}").json()["numbers"] == list(range(steps))


def add(request, number):
    numbers = request.session.setdefault("numbers", [])
    if number not in numbers:
        numbers.append(number)
        request.session.modified = True
    return JsonResponse({"numbers": numbers})


urlpatterns = [path("add/<int:number>", add)]


class FlaskSession:
    """Flask-Session, which keeps sessions of Flask in Redis."""

    def __init__(self):
        app = flask.Flask(__name__)
        app.config.update(SESSION_TYPE="redis", SESSION_REDIS=redis.from_url(URL), PROPAGATE_EXCEPTIONS=True)
        flask_session.Session(app)

        @app.get("/add/<int:number>")
        def add(number):
            numbers = flask.session.get("numbers", [])
            flask.session["numbers"] = numbers if number in numbers else [*numbers, number]
            return flask.session["numbers"]

        self.browser = app.test_client()

    def step(self, number):
        numbers = self.browser.get(f"/add/{number}").json
        assert numbers == list(range(number + 1)), numbers

    def check(self, steps):
        assert self.browser.get(f"/add/{steps - 1}").json == list(range(steps))


class Pipeline:
    """The default pipeline of redis-py, a transaction, and its helper for WATCH."""

    def __init__(self):
        self.client = redis.from_url(URL, decode_responses=True)

    def step(self, number):
        with self.client.pipeline() as pipeline:
            assert pipeline.set("left", number).set("right", -number).mget("left", "right").execute()[2] == [
                str(number),
                str(-number),
            ]

        def move(pipeline):
            left = int(pipeline.get("left"))
            pipeline.multi()
            pipeline.set("left", left + 1)
            pipeline.set("right", -left - 1)

        self.client.transaction(move, "left")
        left, right = self.client.mget("left", "right")
        assert int(left) == -int(right) and int(left) > number

    def check(self, steps):
        assert int(self.client.get("left")) >= steps


class Lock:
    """The lock of redis-py. Its scripts compare the owner before they change anything."""

    def __init__(self):
        self.client = redis.from_url(URL)

    def step(self, number):
        # A step that failed may have left its lock. So does a client that repeats a request whose reply was lost: it
        # finds its own lock, and gives up.
        name = f"lock-{uuid.uuid4()}"
        with self.client.lock(name, timeout=600, blocking_timeout=1) as lock:
            assert not self.client.lock(name).acquire(blocking=False)
            lock.extend(60)
            lock.reacquire()
        with self.client.lock(name, timeout=600, blocking_timeout=1):
            pass
        self.client.set("locked", number)

    def check(self, steps):
        assert int(self.client.get("locked")) == steps - 1


class RateLimiter:
    """The fixed window of the package limits, the default of Flask-Limiter."""

    def __init__(self):
        self.limiter = limits.strategies.FixedWindowRateLimiter(limits.storage.storage_from_string(URL))

    def step(self, number):
        user = str(uuid.uuid4())
        hits = [self.limiter.hit(limits.parse("3 per hour"), user) for _ in range(4)]
        # A client repeats a hit whose reply was lost.
        assert hits[0] and not hits[3], hits

    def check(self, steps):
        self.step(steps)


class ClusterClient:
    """The cluster client of redis-py. It finds the nodes by itself."""

    def __init__(self):
        nodes = [redis.cluster.ClusterNode(host, int(port)) for host, port in NODES]
        self.client = redis.RedisCluster(startup_nodes=nodes, decode_responses=True)

    def step(self, number):
        self.client.set(f"cluster{number}", number)
        assert self.client.get(f"cluster{number}") == str(number)

    def check(self, steps):
        values = [self.client.get(f"cluster{number}") for number in range(steps)]
        assert values == [str(number) for number in range(steps)]


def main():
    settings.configure(
        ALLOWED_HOSTS=["testserver"],
        CACHES={
            "default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL},
            # Django begins a new session after any failed read. These options are those of docs/develop/retries.md.
            "sessions": {
                "BACKEND": "django.core.cache.backends.redis.RedisCache",
                "LOCATION": URL,
                "OPTIONS": {
                    "retry": Retry(ConstantBackoff(0.2), 25),
                    "retry_on_error": [ClusterDownError, TryAgainError],
                    "socket_timeout": 10,
                },
            },
            "django-redis": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": URL, "KEY_PREFIX": "django-redis"},
        },
        MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
        ROOT_URLCONF=__name__,
        SECRET_KEY="only for this test",
        SESSION_CACHE_ALIAS="sessions",
        SESSION_ENGINE="django.contrib.sessions.backends.cache",
    )
    django.setup()
    run([DjangoCache, DjangoRedis, DjangoSessions, FlaskSession, Pipeline, Lock, RateLimiter, ClusterClient])


if __name__ == "__main__":
    main()
