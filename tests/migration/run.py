#!/usr/bin/env python3
"""Moves data between Moon and real servers: Debian's Redis 7.0, and Redis 8.8 and Valkey 9.1 of conda-forge.

    run.py KVSERVER [WORD...]

Only the tests with all WORDs in their names run. REDIS8_DIR and VALKEY_DIR name programs that are installed already, and SEED
changes the random writes.
"""

import json
import os
import signal
import subprocess
import sys
import time
from pathlib import Path

from data import await_equal, random_writes
from directories import confined, killed
from every_write import every_write, lacks, released
from jobs import Queue
from rules import QUICK, expect
from servers import HOST, PORTS, TIMEOUT, Machine, Moon, Redis, Sentinel, kill, passes, programs, wait

SEED = int(os.environ.get("SEED", "1"))
LIBRARY = "#!lua name=%s\nredis.register_function('%s', function() return 7 end)"


def follows(replica: Redis) -> None:
    wait("the replica has its copy", lambda: replica.client().info("master_link_status") == "up")


def there_and_back(machine: Machine, program: str) -> None:
    """Each command is applied once through all faults, and a queue moves to Moon, back, and there again."""
    redis, moon = Redis(machine, program, "--replica-read-only", "no"), Moon(machine, nodes=3)
    source = redis.client()
    source("FUNCTION", "LOAD", LIBRARY % ("early", "early"))
    with random_writes(redis.client(), SEED) as load:
        kvctl = moon.follow(redis.url)
        assert all("READONLY" in str(reply) for reply in moon.client().pipeline([["SET", "key", 1], ["FUNCTION", "FLUSH"]]))
        source("FUNCTION", "LOAD", LIBRARY % ("late", "late"))
        source("CLIENT", "KILL", "TYPE", "replica")
        load.go_on()
        moon.restart(moon.leader())
        load.go_on()
        kill(kvctl)
        kvctl = moon.follow(redis.url)
        load.go_on()
    # The first TTL has passed when its renewal arrives.
    kvctl.send_signal(signal.SIGSTOP)
    renewal = [["RPUSH", "session", 1], ["PEXPIRE", "session", 300], ["RPUSH", "session", 2], ["PEXPIRE", "session", 3_600_000]]
    source.pipeline(renewal)
    time.sleep(0.4)
    kvctl.send_signal(signal.SIGCONT)
    await_equal(moon.client(), source)
    assert [moon.client()("FCALL", name, 0) for name in ("early", "late")] == [7, 7]

    with Queue(redis.port, moon.ports[0]) as queue:
        pauses = [moon.kvctl("import", "--take-over", redis.url)]
        assert kvctl.wait(TIMEOUT) == 0
        queue.go_on()
        pauses.append(moon.kvctl("export", "--fail-back", redis.url))
        assert "NOMASTERLINK" in str(moon.client().pipeline([["REPLCONF", "capa", "eof"], ["PSYNC", "?", -1]]))
        queue.go_on()
        pauses.append(moon.kvctl("import", "--take-over", redis.url))
        queue.go_on()
    queue.check(moves=3)
    await_equal(moon.client(), source)
    assert source.info("sync_full") == "1" and "Full resync from" not in machine.log(f"redis-{redis.port}")
    print(f"  writers waited {', '.join(pause.strip() for pause in pauses)} ms")


def replica(machine: Machine, program: str) -> None:
    """A replica of a follower has all types across a failover, and gets edits as edits."""
    redis, moon = Redis(machine, program), Moon(machine, nodes=3)
    leader = moon.leader()
    node = (leader + 1) % 3
    client, copy = moon.client(node), redis.client()
    with random_writes(moon.client(node), SEED) as load:
        copy("REPLICAOF", HOST, moon.ports[node])
        follows(redis)
        load.go_on()
        moon.restart(leader)
        load.go_on()
    client("FUNCTION", "LOAD", LIBRARY % ("one", "one"))
    many = range(20_000)
    doubled = [word for number in many for word in (number, number)]
    client.pipeline([["HSET", "H", *doubled], ["ZADD", "Z", *doubled], ["SADD", "S", *many], ["RPUSH", "L", *many]])
    client.pipeline([["XADD", "X", f"1-{number + 1}", "f", number] for number in many[:5000]])
    await_equal(client, copy)
    assert "one" in str(copy("FUNCTION", "LIST"))
    before = int(copy.info("slave_repl_offset"))
    edits = "HSET H 5 x,HDEL H 6,ZADD Z 1 700,ZREM Z 9,SREM S 3,LSET L 9000 x,LINSERT L AFTER 50 y,LPOP L,XADD X 2-1 f 1,XDEL X 1-9"
    for edit in edits.split(","):
        client(*edit.split())
    await_equal(client, copy)
    assert int(copy.info("slave_repl_offset")) - before < 20_000
    if copy.info("redis_version").startswith("7.0"):
        errors = [line for line in machine.log(f"redis-{redis.port}").splitlines() if "CRITICAL" in line]
        assert all("hpexpireat" in line.lower() for line in errors), errors
        assert "may lack writes" in moon.kvctl("export", "--fail-back", redis.url, fails=True)
    else:
        assert copy.info("unexpected_error_replies") == "0", machine.log(f"redis-{redis.port}")

    tool = Path(program).with_name("redis-cli")
    subprocess.run([tool, "-h", HOST, "-p", str(moon.ports[node]), "--rdb", machine.directory / "dump.rdb"], capture_output=True, check=True)
    second = Moon(machine)
    second.kvctl("import", machine.directory / "dump.rdb")
    await_equal(client, second.client())


def slow_replica(machine: Machine, program: str) -> None:
    """Writers go on while a replica does not read. It is disconnected, and later gets a new copy."""
    moon = Moon(machine, settings="memory_budget=64MiB")
    redis, client = Redis(machine, program, "--replicaof", HOST, moon.ports[0]), moon.client()
    follows(redis)
    redis.process.send_signal(signal.SIGSTOP)
    for number in range(100):
        assert client.pipeline([["SET", f"{number}:{key:01000}", key] for key in range(500)]) == ["OK"] * 500
    wait("the end of the link", lambda: "the changes that wait for it" in machine.log(f"node-{moon.ports[0]}"))
    wait("the memory is free", lambda: client.info("connected_redis_replicas") == "0")
    client.pipeline([["FLUSHALL"], ["SET", "last", 1]])
    redis.process.send_signal(signal.SIGCONT)
    wait("a new copy", lambda: redis.client()("EXISTS", "last"))
    await_equal(client, redis.client())


def stops(machine: Machine, program: str) -> None:
    """An unknown command and a source that comes back empty stop kvctl with the cause, and remove nothing."""
    redis, moon = Redis(machine, program), Moon(machine)
    source, client = redis.client(), moon.client()
    client("SET", "own", 1)
    assert "only an empty one can follow. Remove its keys" in moon.kvctl("import", "--follow", redis.url, fails=True)
    client("DEL", "own")
    source.pipeline([["SET", "first", 1], ["FUNCTION", "LOAD", LIBRARY % ("one", "one")]])
    kvctl = moon.follow(redis.url)
    source.pipeline([["SET", "second", 2], ["VADD", "vectors", "VALUES", 1, 1, "one"], ["SET", "third", 3]])
    assert kvctl.wait(TIMEOUT) == 1
    assert "`VADD vectors` fails: unknown command" in moon.kvctl("import", "--follow", redis.url, fails=True)
    assert "unknown command" in moon.kvctl("import", "--take-over", redis.url, fails=True)
    assert source("DEL", "vectors") == 1 and sorted(client("KEYS", "*")) == ["first", "second"]
    source("FUNCTION", "FLUSH")
    kvctl = moon.follow(redis.url, "--force")
    assert client("FUNCTION", "LIST") == []
    await_equal(client, source)
    assert "takes writes again" in moon.kvctl("import", "--take-over", redis.url, "--announce", f"{HOST}:{next(PORTS)}", fails=True)
    source("SET", "fourth", 4)
    await_equal(client, source)
    kill(redis.process)
    redis.start()
    assert kvctl.wait(TIMEOUT) == 1
    assert "has come back empty" in moon.kvctl("import", "--follow", redis.url, fails=True)
    moon.kvctl("import", "--detach")
    assert client("INCR", "fourth") == 5 and client("DBSIZE") == 4


def logins(machine: Machine, program: str) -> None:
    """The source has TLS and a user with few rights, and Moon a password."""
    certificate, key, port = machine.directory / "tls.pem", machine.directory / "tls.key", next(PORTS)
    make = f"req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=redis -addext subjectAltName=IP:{HOST}"
    make += " -addext basicConstraints=critical,CA:FALSE"
    subprocess.run(["openssl", *make.split(), "-out", certificate, "-keyout", key], capture_output=True, check=True)
    flags = ["--tls-port", port, "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no"]
    redis, moon = Redis(machine, program, *flags, password="old"), Moon(machine, password="new")
    source = redis.client()
    source("ACL", "SETUSER", "reader", "on", ">secret", "+psync", "+replconf", "+ping")
    source("SET", "first", 1)
    reader = [f"rediss://reader:secret@{HOST}:{port}", "--redis-ca", certificate]
    assert "+acl|list" in moon.kvctl("import", "--follow", *reader, fails=True)
    moon.follow(*reader, "--no-users")
    take_over = ["import", "--take-over", f"rediss://:old@{HOST}:{port}", "--redis-ca", certificate]
    assert "differ in the user reader" in moon.kvctl(*take_over, fails=True)
    take_over.append("--no-users")
    assert "NOAUTH" in moon.kvctl(*take_over, fails=True)
    moon.client()("ACL", "SETUSER", "app", "on", ">app", "+@all", "~app:*")
    assert "right to back up" in moon.kvctl(*take_over, "--announce", f"redis://app:app@{HOST}:{moon.ports[0]}", fails=True)
    moon.kvctl(*take_over, "--announce", f"redis://:new@{HOST}:{moon.ports[0]}")
    moon.client()("SET", "second", 2)
    await_equal(moon.client(), source)


def users(machine: Machine, program: str) -> None:
    """The users arrive before the keys, a later change of them stops the take-over, and a warning gives status 4."""
    redis, moon = Redis(machine, program, password="old", has_file=False), Moon(machine)
    source, url = redis.client(), f"redis://:old@{HOST}:{redis.port}"
    source.pipeline([["ACL", "SETUSER", "app", "on", ">first", "~app:*", "+get"], ["SET", "app:1", 1]])
    produce = [["XADD", "events", *option, "*", "f", 1] for option in (["IDMP", "one", "first"], ["IDMPAUTO", "other"])]
    entries = source.pipeline(produce)
    kvctl = moon.follow(url)
    assert "NOAUTH" in str(moon.client().pipeline([["GET", "app:1"]]))
    assert moon.client().pipeline([["AUTH", "app", "first"], ["GET", "app:1"]]) == ["OK", "1"]
    moon.password = "old"
    source("ACL", "SETUSER", "app", "resetpass", ">second")
    assert "differ in the user app" in moon.kvctl("import", "--take-over", url, fails=True)
    moon.client()("ACL", "SETUSER", "app", "resetpass", ">second")
    for flags in (["--dry-run"], []):
        expect(moon, 4, "warning: ", "import", "--take-over", url, *flags)
    assert kvctl.wait(TIMEOUT) == 0 and sorted(moon.client()("ACL", "USERS")) == ["app", "default"]
    assert moon.client().pipeline(produce) == entries


def sentinel(machine: Machine, program: str) -> None:
    """kvctl goes on at the master that a Sentinel promotes, and the Sentinel lets go at the take-over."""
    master, moon = Redis(machine, program), Moon(machine)
    second = Redis(machine, program, "--replicaof", HOST, master.port)
    follows(second)
    watcher = Sentinel(machine, program, master)
    wait("the Sentinel knows the replica", lambda: "'ok'" in str(watcher("REPLICAS", "main")))
    with random_writes(master.client(), SEED) as load:
        kvctl = moon.follow(watcher.url)
        load.go_on()
    await_equal(moon.client(), master.client())
    await_equal(moon.client(), second.client())
    kill(master.process)
    # With this setting from the start, a stall of the master would begin the failover.
    watcher("SET", "main", "down-after-milliseconds", 500)
    # Clients get the new address earlier, while a take-over is still refused.
    wait("the end of the failover", lambda: watcher.master()["port"] == str(second.port))
    with Queue(second.port, moon.ports[0]) as queue:
        moon.kvctl("import", "--take-over", watcher.url)
        queue.go_on()
    queue.check(moves=1)
    assert kvctl.wait(TIMEOUT) == 0 and watcher("MASTERS") == []
    await_equal(moon.client(), second.client())


def planned_failover(machine: Machine, program: str) -> None:
    """kvctl finds the Sentinels of a master, follows their failover beside a writer, releases them, and restores them."""
    master, moon = Redis(machine, program, "--masterauth", "old", password="old"), Moon(machine)
    second = Redis(machine, program, "--replicaof", HOST, master.port, "--masterauth", "old", password="old")
    follows(second)
    lines = ["sentinel auth-pass main old", "sentinel failover-timeout main 77000"]
    dead = Sentinel(machine, program, master, *lines, password="own")
    wait("the Sentinel subscribes", lambda: master.client()("PUBSUB", "CHANNELS"))
    login, url = ["--sentinel-login", "own"], f"redis://:old@{HOST}:{second.port}"
    kvctl = moon.follow(f"redis://:old@{HOST}:{master.port}", *login)
    moon.password = "old"
    watcher = Sentinel(machine, program, master, *lines, password="own")
    [log] = machine.directory.glob("follow-*.log")
    wait("kvctl finds the later Sentinel", lambda: f"{watcher.port} has joined" in log.read_text())
    wait("the Sentinel knows all", lambda: "'ok'" in str(watcher("REPLICAS", "main")) and watcher("SENTINELS", "main"))
    kill(dead.process)
    writer = master.client()
    writer("INCR", "count")
    wait("the replica has the counter", lambda: second.client()("EXISTS", "count"))
    watcher("FAILOVER", "main")
    # The old master acknowledges writes that the new one never gets.
    wait("the failover", lambda: writer("INCR", "count") and watcher.master()["port"] == str(second.port))
    assert writer("INCR", "count") > int(second.client()("GET", "count"))
    second.client()("SET", "after", 1)
    await_equal(moon.client(), second.client())

    # After the second time, the Sentinel stays away for a second.
    for _ in range(2):
        wait("the Sentinel subscribes", lambda: second.client()("CLIENT", "KILL", "TYPE", "pubsub"))
    assert "--sentinel-login" in moon.kvctl("import", "--take-over", url, fails=True)
    take_over = ["import", "--take-over", f"redis://:old@{HOST}:{watcher.port}", *login]
    assert f"{HOST}:{dead.port} does not answer" in moon.kvctl(*take_over, fails=True)
    assert watcher.master()["quorum"] == "1"
    unreachable = ["--announce", f"{HOST}:{next(PORTS)}", "--skip-dead-sentinels"]
    interrupted = machine.start("interrupted", machine.kvserver, "ctl", "-f", moon.conf, *take_over, *unreachable)
    wait("the turn-around", lambda: second.client().info("role") == "slave")
    kill(interrupted)
    assert watcher.master()["quorum"] == "1000001"
    moon.kvctl("import", "--take-over", url, *login, "--skip-dead-sentinels")
    assert kvctl.wait(TIMEOUT) == 0 and watcher("MASTERS") == []
    assert "--sentinel-login" in moon.kvctl("export", "--fail-back", url, fails=True)
    moon.client()("SET", "still writable", 1)
    moon.kvctl("export", "--fail-back", url, *login)
    assert [watcher.master()[name] for name in ("port", "quorum", "failover-timeout")] == [str(second.port), "1", "77000"]
    wait("the Sentinel logs in", lambda: watcher.master()["runid"] == second.client().info("run_id"))
    assert second.client()("CONFIG", "GET", "masterauth")[1] == "old"


def failover_command(machine: Machine, program: str) -> None:
    """FAILOVER does not choose kvctl, although that is the first replica. WAIT and a shutdown still count it."""
    master, moon = Redis(machine, program), Moon(machine)
    moon.follow(master.url)
    second, writer = Redis(machine, program, "--replicaof", HOST, master.port, "--shutdown-timeout", 10 * TIMEOUT), master.client()
    follows(second)
    assert writer.pipeline([["INCR", "count"], ["WAIT", 2, 0]]) == [1, 2]
    writer("INCR", "count")
    await_equal(moon.client(), writer)
    writer("FAILOVER")
    wait("the failover", lambda: second.client()("INCR", "count"))
    await_equal(moon.client(), second.client())
    moon.follow(second.url)
    second.process.terminate()
    assert second.process.wait(TIMEOUT) == 0


def moving_slot(machine: Machine, program: str) -> None:
    """A key that has moved to a master without slots is in no stream, so the take-over is refused."""
    old, new = (Redis(machine, program, "--cluster-enabled", "yes") for _ in range(2))
    moon, source, target = Moon(machine), old.client(), new.client()
    source.pipeline([["CLUSTER", "ADDSLOTSRANGE", 0, 16383], ["CLUSTER", "MEET", HOST, new.port]])
    wait("the Redis Cluster", lambda: all("cluster_state:ok" in client("CLUSTER", "INFO") for client in (source, target)))
    source("SET", "key", 1)
    moon.follow(old.url)
    slot = source("CLUSTER", "KEYSLOT", "key")
    target("CLUSTER", "SETSLOT", slot, "IMPORTING", source("CLUSTER", "MYID"))
    source("CLUSTER", "SETSLOT", slot, "MIGRATING", target("CLUSTER", "MYID"))
    source("MIGRATE", HOST, new.port, "key", 0, 1000 * TIMEOUT)
    for flags in (["--dry-run"], []):
        assert f"is moving slot {slot}" in moon.kvctl("import", "--take-over", old.url, *flags, fails=True)
    assert f"is moving slot {slot}" in Moon(machine).kvctl("import", old.url, fails=True)
    for client in (target, source):
        client("CLUSTER", "SETSLOT", slot, "NODE", target("CLUSTER", "MYID"))
    moon.follow(old.url, "--force")
    moon.kvctl("import", "--take-over", old.url)
    assert moon.client()("GET", "key") == "1"


def failback_refusals(machine: Machine, program: str) -> None:
    """Each refusal of a failback names a step that leads on, also after --pause and for a user with few rights."""
    redis, moon = Redis(machine, program), Moon(machine)
    watcher, source = Sentinel(machine, program, redis), redis.client()
    moon.follow(redis.url)
    assert "cannot be used with" in moon.kvctl("import", "--detach", "--pause", fails=True)
    moon.kvctl("import", "--take-over", watcher.url, "--pause")
    assert "is a Sentinel" in moon.kvctl("export", "--fail-back", watcher.url, fails=True)
    assert "replaces its keys" in moon.kvctl("export", "--fail-back", redis.url, fails=True)
    source("REPLICAOF", HOST, moon.ports[0])
    follows(redis)
    source("ACL", "SETUSER", "few", "on", ">few", "+info", "+replicaof", "+config", "+client|unpause")
    fail_back = ["export", "--fail-back", f"redis://few:few@{HOST}:{redis.port}"]
    for advice in ("Name a user who also has", "The user needs"):
        source("ACL", "SETUSER", "few", *moon.kvctl(*fail_back, fails=True).split(advice)[1].split())
        moon.client()("INCR", "count")
    source("CONFIG", "SET", "maxmemory", "100kb", "maxmemory-policy", "allkeys-lru")
    assert "raise its maxmemory" in moon.kvctl(*fail_back, fails=True)
    source("CONFIG", "SET", "maxmemory", "1gb")
    moon.kvctl(*fail_back)
    assert source("INCR", "count") == 3

    moon.kvctl("import", "--take-over", watcher.url, "--no-users")
    moon.client()("FLUSHALL")
    other = Redis(machine, program)
    moon.follow(other.url)
    assert "is no replica" in moon.kvctl("export", "--fail-back", other.url, fails=True)
    assert watcher("MASTERS") == []


def older_data(machine: Machine, program: str) -> None:
    """A source that restarts from its file is taken over only if that file has all writes that Moon has."""
    redis, moon = Redis(machine, program, "--rename-command", "FLUSHDB", ""), Moon(machine)
    take_over = ["import", "--take-over", redis.url]

    def restart(*last: list[object]) -> None:
        redis.client().pipeline([["INCR", "saved"], ["SAVE"], *last])
        end = int(redis.client().info("master_repl_offset"))
        wait("Moon has the last byte", lambda: int(moon.client().info("source_offset")) >= end)
        kill(redis.process)
        redis.start()

    kvctl = moon.follow(redis.url)
    restart(["PUBLISH", "news", "x" * 1000])
    redis.client()("SET", "after", 1)
    await_equal(moon.client(), redis.client())
    assert "lacks FLUSHDB" in moon.kvctl(*take_over, fails=True)
    redis.client()("ACL", "SETUSER", "few", "on", ">few", "+info", "+client|pause", "+replicaof")
    assert "lacks FLUSHDB. " in moon.kvctl("import", "--take-over", f"redis://few:few@{HOST}:{redis.port}", "--dry-run", fails=True)
    checks = json.loads(moon.kvctl("--json", *take_over, "--pause", "--dry-run", "--no-users"))["checks"]
    assert {it["name"]: it["outcome"] for it in checks} == {"history": "ok", "keys": "ok", "pause": "ok", "sentinels": "ok", "restart": "note"}

    restart(["SET", "lost", "x" * 1000])
    for bytes_after_the_fork in (1, 5000):
        redis.client()("SET", "order", "x" * bytes_after_the_fork)
        assert "gone on from older data" in moon.kvctl(*take_over, "--pause", fails=True)
    assert kvctl.wait(TIMEOUT) == 1 and moon.client()("EXISTS", "order") == 0


def way_back(machine: Machine, program: str) -> None:
    """The old server restarts as a replica, is missed meanwhile, and keeps no login of Moon after the failback."""
    redis, moon = Redis(machine, program), Moon(machine, password="secret-of-moon")
    take_over = ["import", "--take-over", redis.url, "--announce", f"redis://default:secret-of-moon@{HOST}:{moon.ports[0]}"]
    moon.follow(redis.url)
    moon.kvctl(*take_over)
    moon.client()("SET", "first", 1)
    await_equal(moon.client(), redis.client())
    moon.kvctl("health")
    kill(redis.process)
    wait("the verdict", lambda: "way back is broken" in moon.kvctl("health", fails=True))
    moon.client()("SET", "meanwhile", 1)
    redis.start()
    wait("the verdict", lambda: moon.kvctl("health"))
    moon.kvctl("export", "--fail-back", redis.url)
    assert redis.client()("GET", "meanwhile") == "1"
    assert [redis.client()("CONFIG", "GET", name)[1] for name in ("masteruser", "masterauth")] == ["", ""]
    assert "secret-of-moon" not in redis.file.read_text() and str(moon.ports[0]) not in redis.file.read_text()
    moon.kvctl(*take_over)
    kill(redis.process)
    moon.kvctl("import", "--finish")
    moon.kvctl("health")


def cluster(machine: Machine, program: str) -> None:
    """Two masters of a Redis Cluster go to three shards, and stay paused afterwards."""
    masters = [Redis(machine, program, "--cluster-enabled", "yes") for _ in range(2)]
    moon, clients = Moon(machine, shards=3), [master.client() for master in masters]
    for number, client in enumerate(clients):
        client("CLUSTER", "ADDSLOTSRANGE", 8192 * number, 8192 * number + 8191)
    clients[0]("CLUSTER", "MEET", HOST, masters[1].port)
    wait("the Redis Cluster", lambda: all("cluster_state:ok" in client("CLUSTER", "INFO") for client in clients))
    tags = [f"{{{letter}}}" for letter in "bcfade"]
    with random_writes(masters[0].client(), SEED, tags[:3]) as load, random_writes(masters[1].client(), SEED + 1, tags[3:]):
        kill(moon.follow(masters[1].url))
        load.go_on()
        kvctl = moon.follow(masters[0].url)
        for client in clients:
            client("FUNCTION", "LOAD", LIBRARY % ("one", "one"))
        load.go_on()
    await_equal(moon.client(), *clients, databases=1)
    moon.kvctl("import", "--take-over", masters[0].url)
    assert kvctl.wait(TIMEOUT) == 0
    assert moon.client().pipeline([["SET", tag, 1] for tag in tags]) == ["OK"] * len(tags)
    assert [moon.client()("FCALL", "one", 1, tag) for tag in tags] == [7] * len(tags)
    clients[0].socket.sendall(b"SET {b} 1\r\n")
    wait("the old master holds a writer back", lambda: masters[0].client().info("blocked_clients") == "1")


def main(kvserver: str, *words: str) -> bool:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    servers = {"redis-7.0": "/usr/bin/redis-server", "redis-8.8": programs.redis8(), "valkey-9.1": programs.valkey("valkey-server")}
    cases = [(test, server) for test in (there_and_back, replica) for server in servers]
    cases += [(stops, "redis-8.8"), (logins, "redis-7.0"), (users, "redis-8.8"), (sentinel, "redis-8.8"), (cluster, "valkey-9.1")]
    cases += [(every_write, "redis-8.8"), (every_write, "valkey-9.1"), (lacks, "redis-8.8"), (released, "redis-7.0")]
    cases += [(slow_replica, "valkey-9.1"), (planned_failover, "redis-8.8"), (older_data, "redis-7.0"), (way_back, "valkey-9.1")]
    cases += [(test, server) for test in (failover_command, moving_slot, failback_refusals) for server in servers]
    cases += [(killed, "redis-7.0"), (killed, "valkey-9.1"), (confined, "redis-7.0")]
    cases += QUICK
    named = {f"{test.__name__} {server}": (test, str(servers[server])) for test, server in cases}
    chosen = [name for name in named if all(word in name for word in words)]
    results = [passes(name, named[name][0], os.path.abspath(kvserver), named[name][1]) for name in chosen]
    print(f"migration: {sum(results)} of {len(results)} passed")
    return bool(results) and all(results)


if __name__ == "__main__":
    sys.exit(not main(*sys.argv[1:]) if sys.argv[1:] else __doc__)
