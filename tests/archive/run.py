#!/usr/bin/env python3
"""Archives clusters in a real S3 server, SeaweedFS of conda-forge, and restores them from there.

    run.py KVSERVER [WORD...]

Only the tests with all WORDs in their names run. SEAWEEDFS_DIR names the directory of a `weed` that is installed already, and SEED
changes the random writes.
"""

import json
import os
import random
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path
from typing import Any
from unittest import mock

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/migration"), str(ROOT / "bench")]

from data import Writes, contents
from harness import programs
from seaweed import KEY, SECRET, Seaweed
from servers import HOST, TIMEOUT, Client, Machine, Moon, Refused, passes, wait

SEED = int(os.environ.get("SEED", "1"))
TAGS = [f"{{{letter}}}" for letter in "abcdef"]
WRONG_SECRET = "wr0ng/s3cret"
AGE = re.compile(r"archive: ([\d.]+) s behind")

# Seconds between a noted moment and the writes on both sides. The short TTLs of the random writes end within it.
MARGIN = 0.3


def write(client: Client, writes: Writes) -> None:
    """Runs random writes of all types. Some are refused for their arguments, but none for the state of the cluster."""
    for _ in range(12):
        replies = client.pipeline(writes.batch())
        errors = [str(reply) for reply in replies if isinstance(reply, Refused)]
        assert all(error.startswith(("ERR", "WRONGTYPE", "NOGROUP", "BUSYGROUP")) for error in errors), errors


def state(moon: Moon) -> dict[Any, Any]:
    return contents(moon.client(), has_field_ttls=True, databases=1)


def note(moon: Moon) -> tuple[str, dict[Any, Any]]:
    """Returns the present moment, and all that the cluster holds."""
    time.sleep(MARGIN)
    moment, found = now(), wait("expired keys are removed", lambda: state(moon))
    time.sleep(MARGIN)
    return moment, found


def now() -> str:
    return datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def assert_holds(moon: Moon, expected: dict[Any, Any]) -> None:
    found = state(moon)
    differing = [key for key in found.keys() | expected.keys() if found.get(key) != expected.get(key)]
    assert not differing, f"{differing} differ: {str(found.get(differing[0]))[:300]}, not {str(expected.get(differing[0]))[:300]}"


def await_archived(moon: Moon, url: str, moment: str, shards: int = 1) -> Any:
    """Returns the cluster of `archive list` once all shards reach the moment."""

    def look() -> Any:
        cluster, *others = json.loads(moon.kvctl("--json", "archive", "list", url))["clusters"]
        assert not others, others
        ends = [shard["ranges"][-1]["until"] for shard in cluster["shards"] if shard["ranges"]]
        return len(ends) == shards and min(map(datetime.fromisoformat, ends)) >= datetime.fromisoformat(moment) and cluster

    return wait("the archive reaches the moment", look)


def status_of(moon: Moon) -> str:
    """Returns both outputs of `kvctl status`."""
    command = moon.ctl_command("status")
    return subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=TIMEOUT, check=False).stdout


def archive_age(moon: Moon) -> float:
    found = AGE.search(status := status_of(moon))
    assert found, status
    return float(found[1])


def destroy(moon: Moon) -> None:
    moon.kill()
    shutil.rmtree(moon.data)


def assert_no_secret(*texts: str) -> None:
    for secret in (KEY, SECRET, WRONG_SECRET, "X-Amz-"):
        assert not any(secret in text for text in texts), f"{secret} is shown"


def disaster(machine: Machine, s3: Seaweed) -> None:
    """Three moments come back after a failover, an outage of the bucket, a move of slots, a flush and the loss of all disks."""
    prefix = "a b+ü"
    url, writes = s3.url(prefix), Writes(SEED, TAGS)
    # These names come before those of the archive, which is then on the second page of a list.
    for number in range(1000):
        s3.request("PUT", f"{prefix}/-{number}")
    moon = Moon(machine, nodes=3, settings=f"archive={url}\nsplit_requests=on\n")
    second = Moon(machine, settings=f"archive={url}\ncluster=second\nsplit_requests=on\n")
    moon.kvctl("shard", "enable")
    moon.kvctl("shard", "add", f"{HOST}:{second.ports[0] - 10}")
    moon.kvctl("shard", "move", "0-4000", "--to", 1)
    moon.client()("CONFIG", "SET", "maxmemory-policy", "volatile-ttl")
    await_archived(moon, url, now(), shards=2)
    write(moon.client(), writes)
    moments = [note(moon)]

    write(moon.client(), writes)
    moon.restart(moon.leader())
    write(moon.client(), writes)
    # A node learns of its new base only from its next listing of the bucket.
    wait("the status has an age for both shards", lambda: len(AGE.findall(status_of(moon))) == 2)
    with s3.suspended():
        # No write can have waited for the bucket, which answers nothing until this block ends.
        write(moon.client(), writes)
        moon.kvctl("shard", "move", "7000-8000", "--to", 1)
        write(moon.client(), writes)
        moments.append(note(moon))
        wait("the status shows the age of the archive", lambda: archive_age(moon) > 6)
        # Nor does a graceful shutdown wait for it. An upload fails only after 100 s.
        second.processes[0].terminate()
        assert second.processes[0].wait(TIMEOUT / 2) == 0
        second.restart(0)
    write(moon.client(), writes)
    before_flush = note(moon)
    moon.client()("FLUSHALL")
    write(moon.client(), writes)
    moments.append(note(moon))
    cluster = await_archived(moon, url, moments[-1][0], shards=2)
    # The range that began with `shard enable` has outlasted all faults.
    assert all(shard["ranges"][-1]["from"] < moments[0][0] for shard in cluster["shards"]), cluster
    assert sorted(flush["shard"] for flush in cluster["flushes"]) == [0, 1], cluster

    # Some keys come back into the running cluster, and the others stay.
    moon.kvctl("restore", url, "--at", before_flush[0], "--match", "{c}*", "--force")
    chosen = {key: value for key, value in before_flush[1].items() if key[1].startswith("{c}")}
    assert chosen
    assert_holds(moon, moments[-1][1] | chosen)

    destroy(moon)
    destroy(second)
    objects = s3.first_page(f"{prefix}/{cluster['cluster']}/1/")
    assert objects and not objects.keys() & s3.first_page(f"{prefix}/").keys()

    # The damage is in the second shard, so a restore that wrote each shard at once would have written the first.
    single = Moon(machine)
    for kind in ("/base/", ".flush"):
        names = [name for name in objects if kind in name]
        whole = {name: s3.request("GET", name) for name in names}
        for name, body in whole.items():
            middle = len(body) // 2
            s3.request("PUT", name, body[:middle] + bytes([body[middle] ^ 1]) + body[middle + 1 :])
        assert kind in single.kvctl("restore", url, "--at", moments[-1][0], fails=True)
        assert kind in single.kvctl("archive", "verify", url, fails=True)
        assert single.client()("DBSIZE") == 0
        for name, body in whole.items():
            s3.request("PUT", name, body)
    # `shard enable` may have left a gap.
    single.kvctl("archive", "accept", url)
    single.kvctl("archive", "verify", url)

    for (moment, expected), target in zip(moments, [Moon(machine, shards=2), single, Moon(machine, shards=3)], strict=True):
        target.kvctl("restore", url, "--at", moment)
        assert_holds(target, expected)
        assert target.client()("CONFIG", "GET", "maxmemory-policy")[1] == "volatile-ttl"
    assert_no_secret(*(machine.log(log.stem) for log in machine.directory.glob("node-*.log")))


def large(machine: Machine, s3: Seaweed) -> None:
    """A base and a scheduled backup of several parts go over TLS, once the node's credentials file has the right secret."""
    keys = machine.directory / "credentials"
    archive, backups = s3.url("archive", has_tls=True), s3.url("backups", has_tls=True)
    moon, draw = Moon(machine), random.Random(SEED)
    for number in range(10):
        moon.client()("SET", f"large{number}", draw.randbytes(1 << 20).decode("latin-1"))
    assert "AWS_CA_BUNDLE" in moon.kvctl("archive", "list", archive, fails=True)

    with mock.patch.dict(os.environ, AWS_CA_BUNDLE=str(s3.ca)):
        keys.write_text(f"[default]\naws_access_key_id = {KEY}\naws_secret_access_key = {WRONG_SECRET}\n")
        moon.conf.write_text(f"{moon.conf.read_text()}archive={archive}\nbackup_dir={backups}\nbackup_interval_ms=3s\nbackup_keep=100\n")
        with mock.patch.dict(os.environ, AWS_ACCESS_KEY_ID="", AWS_SECRET_ACCESS_KEY="", AWS_SHARED_CREDENTIALS_FILE=str(keys)):
            moon.restart(0)
            refusal = moon.kvctl("archive", "list", archive, fails=True)
        assert "check the secret key" in refusal, refusal
        status = wait("the status names the problem", lambda: "check the secret key" in (text := status_of(moon)) and text)
        keys.write_text(keys.read_text().replace(WRONG_SECRET, SECRET))

        moment, expected = note(moon)
        await_archived(moon, archive, moment)
        backup, tag = wait("a scheduled backup", lambda: next(iter(s3.first_page("backups/").items()), None))
        destroy(moon)
        # The entity tag of a multipart upload ends with the number of its parts.
        tags = [tag, *(own for name, own in s3.first_page("archive/").items() if "/base/" in name)]
        assert len(tags) > 1 and all(own.endswith('-2"') for own in tags), tags
        for source in ([archive, "--at", "latest"], [s3.url(backup, has_tls=True)]):
            target = Moon(machine)
            target.kvctl("restore", *source)
            assert_holds(target, expected)
    assert_no_secret(refusal, status, machine.log(f"node-{moon.ports[0]}"))


def main(kvserver: str, *words: str) -> bool:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    weed = programs.seaweedfs()
    # The settings of whoever runs the test reach no process.
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        del os.environ[name]
    os.environ.update(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET)
    chosen = [test for test in (disaster, large) if all(word in test.__name__ for word in words)]
    with tempfile.TemporaryDirectory(prefix="seaweed-") as directory, Machine(kvserver, directory) as machine:
        s3 = Seaweed(machine, str(weed))
        results = [passes(test.__name__, test, os.path.abspath(kvserver), s3) for test in chosen]
    print(f"archive: {sum(results)} of {len(results)} passed")
    return bool(results) and all(results)


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
