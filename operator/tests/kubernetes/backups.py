"""Backups, the archive, and restores."""

import json
import time
from datetime import UTC, datetime
from typing import Any

from cluster import Authority, Moon, apply, claim, folder_of, get, kubectl, secret, throughout, until
from seaweed import SECRET, s3_server, url


def back_up(moon: Moon, request: str) -> str:
    """Asks for a backup, and returns its location."""
    moon.patch(backups={"request": request})

    def look() -> dict[str, str] | None:
        backup = moon.status().get("backup", {})
        return backup if backup.get("request") == request and backup["phase"] in ("Complete", "Failed") else None

    backup = until(f"the backup {request} ends", look)
    assert backup["phase"] == "Complete", backup
    return backup["location"]


def jobs(moon: Moon) -> list[Any]:
    return list(get("jobs", "-n", moon.namespace, "-l", f"app.kubernetes.io/instance={moon.name}")["items"])


def restore() -> None:
    """A scheduled backup becomes a cluster with TLS and its own password. That is scaled, deleted, and created again."""
    original, authority = Moon("original"), Authority()
    claim("scheduled")
    original.create(backups={"claim": "scheduled", "intervalSeconds": 3, "keep": 100})
    original.client().pipeline([*(("SET", n, n) for n in range(100)), ("SET", "greeting", "hello")])
    folder = folder_of("scheduled")
    backup, *_ = until("a backup has the keys", lambda: [it for it in folder.glob("original-2*.backup") if b"greeting" in it.read_bytes()])
    kubectl("delete", "mooncluster", "original")

    copy = Moon("copy", tls=authority.trust)
    secret("copy-tls", authority.issue(copy.host))
    source = {"claim": "scheduled", "files": [backup.name]}
    spec = {"tls": {"secret": "copy-tls"}, "passwordSecret": "mine"}
    copy.create(**spec, restore={**source, "claim": "mistyped"})
    until("the missing Secret is reported", lambda: "the Secret mine does not exist" in copy.status().get("step", ""))
    secret("mine", {"password": "a #$(b)"})
    [stuck] = until("a Job waits for the wrong claim", lambda: jobs(copy))
    assert "moon.internal/restoring" in get("pvc", "data-copy-s0-0")["metadata"]["annotations"]
    copy.create(**spec, restore=source)

    assert copy.client().call("GET", "greeting") == "hello", "clients get in only after the restore"
    assert stuck["metadata"]["name"] not in kubectl("get", "jobs,pods"), "the first Job is stopped"
    assert "moon.internal/restoring" not in get("pvc", "data-copy-s0-0")["metadata"]["annotations"]
    kubectl("scale", "mooncluster/copy", "--replicas=2")
    before = copy.settle(2, shards=2)
    scale = get("mooncluster/copy", "--subresource=scale")["status"]
    assert scale["replicas"] == len(get("pods", "-l", scale["selector"])["items"]) == 2, scale

    copy.client().call("SET", "greeting", "changed")
    claims = copy.uids("pvc")
    copy.delete()
    copy.create(**spec, restore=source, shards=2)
    after = copy.settle(2, shards=2)
    assert after["shards"] == before["shards"] and copy.uids("pvc") == claims, (before, after)
    assert copy.client().pipeline([("GET", "greeting"), ("DBSIZE",)]) == ["changed", 101]
    kubectl("delete", "mooncluster", "copy")


def restore_over_data() -> None:
    """A restore onto the volumes of an earlier resource names them, and begins when they are deleted."""
    moon = Moon("flushed")
    claim("requested")
    moon.create(backups={"claim": "requested"})
    moon.client().call("SET", "order", "paid")
    file = back_up(moon, "first")
    moon.client().call("FLUSHALL")
    moon.delete()
    claims = moon.uids("pvc")
    moon.create(restore={"claim": "requested", "files": [file]})
    moon.reports("Ready", "False", "RestoreNotApplied", "data-flushed-s0-0")
    throughout("nothing is restored or deleted", 4, lambda: moon.condition("Ready")["status"] == "False" and moon.uids("pvc") == claims)
    kubectl("delete", "pvc", "data-flushed-s0-0", "--wait=false")
    moon.reports("Ready", "True")
    assert moon.client().call("GET", "order") == "paid"
    kubectl("delete", "mooncluster", moon.name)


def bucket() -> None:
    """From S3, and under a quota: the archive restores the moment before a FLUSHALL, and a backup on demand restores, too."""
    source = Moon("archived")
    with s3_server() as s3:
        source.create(s3=s3, archive={"url": url("archive")}, backups={"url": url("backups")})
        source.client().pipeline([("SET", n, "backed up") for n in range(100)])
        containers = source.containers()
        location = back_up(source, "now")
        assert source.containers() == containers, "a request restarts no node"

        def is_archived(moment: datetime) -> bool:
            clusters = json.loads(source.kvctl("--json", "archive", "list", url("archive")))["clusters"]
            return any(datetime.fromisoformat(it["until"]) > moment for cluster in clusters for it in cluster["shards"][0]["ranges"])

        until("the archive begins", lambda: is_archived(datetime.fromtimestamp(0, UTC)))
        source.client().pipeline([("SET", n, "archived") for n in range(150)])
        time.sleep(0.3)
        moment = datetime.now(UTC)
        time.sleep(0.3)
        source.client().call("FLUSHALL")
        until("the archive has the moment", lambda: is_archived(moment))
        for condition in ("ArchiveFailing", "BackupFailing"):
            source.reports(condition, "False")
        assert SECRET not in kubectl("get", "moonclusters,statefulsets,jobs,configmaps,events", "-o", "json")
        kubectl("delete", "mooncluster", source.name)

        quota = {"spec": {"hard": {"limits.memory": "16Gi"}}}
        kubectl("create", "namespace", "team")
        kubectl("label", "namespace", "team", "pod-security.kubernetes.io/enforce=restricted")
        apply({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "team", "namespace": "team"}, **quota})
        for name in s3.values():
            apply({**get("secret", name), "metadata": {"name": name, "namespace": "team"}})
        from_archive, from_backup = Moon("moment", "team"), Moon("backup", "team")
        spec = {"s3": s3, "resources": {"limits": {"memory": "1Gi"}}, "podTemplate": {"metadata": {"labels": {"team": "shop"}}}}
        from_archive.create(**spec, shards=2, restore={"url": url("archive"), "at": moment.isoformat(timespec="milliseconds")})
        from_backup.create(**spec, restore={"url": location})
        [job] = until("the restore begins", lambda: jobs(from_backup))
        assert job["spec"]["template"]["metadata"]["labels"]["team"] == "shop"
        for moon, count, value in ((from_archive, 150, "archived"), (from_backup, 100, "backed up")):
            moon.reports("Ready", "True")
            assert moon.client().pipeline([("DBSIZE",), *(("GET", n) for n in range(count))]) == [count] + [value] * count
            moon.kubectl("delete", "mooncluster", moon.name)
