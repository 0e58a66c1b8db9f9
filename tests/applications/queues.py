"""Job queues with their own worker programs and default settings: Celery, Sidekiq and Laravel. See `steps.py`.

Each step enqueues a job in each of two queues:

- `backlog` has no worker until the failovers are over. Then every acknowledged job in it must run.
- The default queue has a worker all the time. A failover can interrupt a job that this worker has taken. Each class
  states what its application promises for such a job, and `docs/reference/delivery.md` lists those cases.
"""

import atexit
import collections
import os
import re
import subprocess
import sys
import threading
import time
import uuid
from collections.abc import Callable
from typing import Any

import celery
import redis
from celery_tasks import double, total
from run import FAILOVERS
from steps import PATIENCE, run

# How long a step waits for its job before it is retried with a new job, in seconds.
JOB_TIMEOUT = 5
# How long a worker may take to exit after a fatal error, in seconds.
EXIT_TIMEOUT = 5


def wait(look: Callable[[], bool], seconds: float) -> bool:
    """Returns whether the condition became true in time."""
    end = time.monotonic() + seconds
    while not look():
        if time.monotonic() > end:
            return False
        time.sleep(0.02)
    return True


def assert_missing_at_most(limit: int, queue: str, missing: Callable[[], set[str]]) -> None:
    assert wait(lambda: len(missing()) <= limit, PATIENCE), f"jobs of the {queue} queue are missing: {sorted(missing())}"


class Worker:
    """Runs a worker program and restarts it when it exits, as a supervisor does. Prints the reason for each restart."""

    def __init__(self, *command: str) -> None:
        self.command = command
        self.restarts = 0
        # How often the program has printed `ran ID`, by ID.
        self.runs: collections.Counter[str] = collections.Counter()
        self.log: collections.deque[str] = collections.deque(maxlen=12)
        self.is_stopped = False
        self.start()
        threading.Thread(target=self.supervise, daemon=True).start()
        atexit.register(self.stop)

    def start(self) -> None:
        self.process = subprocess.Popen(self.command, text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)

    def supervise(self) -> None:
        while True:
            for line in self.process.stdout or ():
                if line.startswith("ran "):
                    self.runs[line.split()[1]] += 1
                else:
                    self.log.append(f"    {line}")
                    # Celery exits after this line. It hangs instead if a child fills the pipe of results, which is no longer read.
                    if "Unrecoverable error" in line:
                        threading.Timer(EXIT_TIMEOUT, self.process.kill).start()
            status = self.process.wait()
            if self.is_stopped:
                return
            self.restarts += 1
            print(f"WORKER EXITED with status {status}: {' '.join(self.command)}\n{''.join(self.log)}", end="", file=sys.stderr)
            time.sleep(0.5)
            self.start()

    def stop(self) -> None:
        self.is_stopped = True
        self.process.terminate()


class Celery:
    """Tasks and chords of Celery. A step waits for its results, which Celery delivers by pub/sub.

    A job is a task or a chord, and it is done when the backend has its correct result. By default Celery removes a task
    from the broker before it runs, and does not retry a failed write of a result. So a failover may cost two jobs of the
    default queue: the one in flight, and one that the worker takes while it reconnects or exits.
    """

    WORKER = (sys.executable, "-m", "celery", "--app", "celery_tasks", "worker")

    def __init__(self) -> None:
        # The expected results of the acknowledged jobs, by task ID.
        self.live: dict[str, int] = {}
        self.backlog: dict[str, int] = {}
        self.worker = Worker(*self.WORKER)
        self.backlog_worker: Worker | None = None

    @staticmethod
    def enqueue(number: int, queue: str, jobs: dict[str, int]) -> Any:
        if number % 2:
            header = [double.s(part).set(queue=queue) for part in (number, 1)]
            result, expected = celery.chord(header)(total.s().set(queue=queue)), 2 * number + 2
        else:
            result, expected = double.apply_async([number], queue=queue), 2 * number
        jobs[result.id] = expected
        return result

    def step(self, number: int) -> None:
        self.enqueue(number, "backlog", self.backlog)
        result = self.enqueue(number, "celery", self.live)
        assert result.get(timeout=JOB_TIMEOUT) == self.live[result.id]

    @staticmethod
    def missing(jobs: dict[str, int]) -> set[str]:
        """Removes the jobs that are done, and returns the others."""
        for task, expected in list(jobs.items()):
            stored = double.backend.get_task_meta(task, cache=False)
            if stored["status"] == "SUCCESS":
                assert stored["result"] == expected, stored
                del jobs[task]
        return set(jobs)

    def check(self, steps: int) -> str:
        self.backlog_worker = self.backlog_worker or Worker(*self.WORKER, "--queues", "backlog", "--hostname", "backlog")
        assert_missing_at_most(2 * FAILOVERS, "default", lambda: self.missing(self.live))
        assert_missing_at_most(0, "backlog", lambda: self.missing(self.backlog))
        restarts = self.worker.restarts + self.backlog_worker.restarts
        return f"backlog complete, {len(self.missing(self.live))} interrupted jobs without a result, {restarts} worker restarts"


class ForeignQueue:
    """A job queue in another language. One program enqueues jobs, and the worker prints which ones ran.

    A client may resend the one job whose reply a failover has lost. No other job may run twice.
    """

    PRODUCER: tuple[str, ...]
    WORKER: tuple[str, ...]
    # How many acknowledged jobs of the default queue may be neither run nor reserved.
    MAY_LOSE = 0
    # How many jobs the producer may be ahead of the worker.
    AHEAD = 0

    def __init__(self) -> None:
        self.live: list[str] = []
        self.backlog: list[str] = []
        self.producer = subprocess.Popen(self.PRODUCER, text=True, bufsize=1, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.worker = Worker(*self.WORKER)
        self.backlog_worker: Worker | None = None

    def enqueue(self, queue: str, jobs: list[str]) -> None:
        assert self.producer.stdin and self.producer.stdout
        job = f"job-{uuid.uuid4().hex}"
        self.producer.stdin.write(f"{queue} {job}\n")
        reply = self.producer.stdout.readline()
        assert reply, "the producer has exited"
        if reply != "ok\n":
            raise ConnectionError(reply)
        jobs.append(job)

    def step(self, number: int) -> None:
        self.enqueue("backlog", self.backlog)
        self.enqueue("default", self.live)
        newest = self.live[-1 - self.AHEAD :]
        if not wait(lambda: any(job in self.worker.runs for job in newest), JOB_TIMEOUT):
            raise TimeoutError("the job has not run")

    def reserved(self) -> set[str]:
        """Returns the jobs that the application keeps for another attempt."""
        return set()

    def check(self, steps: int) -> str:
        self.backlog_worker = self.backlog_worker or Worker(*self.WORKER, "--queue", "backlog")
        live_runs, backlog_runs = self.worker.runs, self.backlog_worker.runs

        def not_run() -> set[str]:
            return {job for job in self.live if job not in live_runs}

        assert_missing_at_most(self.MAY_LOSE, "default", lambda: not_run() - self.reserved())
        assert_missing_at_most(0, "backlog", lambda: {job for job in self.backlog if job not in backlog_runs})
        extra_runs = sum(count - 1 for count in [*live_runs.values(), *backlog_runs.values()])
        assert extra_runs <= FAILOVERS, f"{extra_runs} extra runs of jobs"
        restarts = self.worker.restarts + self.backlog_worker.restarts
        return f"backlog complete, {len(not_run())} interrupted jobs not run, {extra_runs} ran twice, {restarts} worker restarts"


class Sidekiq(ForeignQueue):
    """Sidekiq takes a job with BRPOP. As with Redis, that job is lost if the connection breaks before the reply."""

    PRODUCER = ("ruby", "sidekiq.rb")
    WORKER = ("sidekiq", "--require", "./sidekiq.rb")
    MAY_LOSE = FAILOVERS


class Laravel(ForeignQueue):
    """Laravel's queue loses no job: an interrupted job stays reserved for 90 s. The check does not wait for that."""

    PRODUCER = ("php", "laravel.php")
    WORKER = ("php", "laravel.php", "queue:work")
    # The worker sleeps for 3 s whenever its queue is empty.
    AHEAD = 10

    def reserved(self) -> set[str]:
        with redis.from_url(os.environ["REDIS_URL"]) as client:
            payloads = client.zrange("laravel_database_queues:default:reserved", 0, -1)
        return set(re.findall("job-[0-9a-f]{32}", str(payloads)))


if __name__ == "__main__":
    run([Celery, Sidekiq, Laravel])
