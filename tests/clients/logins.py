"""The scenario `logins`: a node that loads its data must refuse no right password, and forget no login.

Users are part of the data, so a node learns them late if it has many keys. Each library logs in
with only a password and as a named user: in each of its modes, and again and again at each node.
"""

import re

from harness import Failure
from libraries import NODE_MODES, Client
from load import Load
from store import Shard

PASSWORD, USER, USER_PASSWORD = "first", "app", "second"
# The replies of a refusal, and the words of the libraries that do not pass the reply on.
REFUSAL = re.compile(r"WRONGPASS|NOAUTH|NOPERM|without any password|invalid (username-)?password|authentication ?(failed|required|error)", re.IGNORECASE)
FILL = "for key = tonumber(ARGV[1]), tonumber(ARGV[2]) do redis.call('SET', 'key:' .. key, key) end"
KEYS_PER_SCRIPT = 1000


def variants(clients: list[Client]) -> list[Client]:
    """Returns the clients with each kind of login. A standalone client also gets a variant for each node."""
    return [
        Client(client.library, mode, login=login)
        for client in clients
        if not client.options
        for mode in [client.mode, *(NODE_MODES if client.mode == "standalone" else [])]
        for login in (f":{PASSWORD}", f"{USER}:{USER_PASSWORD}")
    ]


def prepare(shard: Shard, keys: int) -> None:
    """Writes the keys and then the users. The configuration file has no password."""
    with shard.leader().client() as client:
        for first in range(0, keys, KEYS_PER_SCRIPT):
            client.call("EVAL", FILL, 0, first, min(first + KEYS_PER_SCRIPT, keys) - 1)
        client.call("ACL", "SETUSER", USER, "on", f">{USER_PASSWORD}", "~*", "&*", "+@all")
        client.call("ACL", "SETUSER", "default", "resetpass", f">{PASSWORD}")
    for node in shard.nodes:
        node.password = PASSWORD
    shard.wait_until_ready()


def check(shard: Shard, load: Load) -> None:
    """Fails for a refusal or a lost write. A library that retries by itself reports a refusal only in its log, or not at all."""
    complaints = []
    for (client, event), outcome in load.outcomes.items():
        complaints += [f"{event}: {client.name}: {count} x {error[:300]}" for error, count in outcome.errors.items() if REFUSAL.search(error)]
        if outcome.lost:
            complaints.append(f"{event}: {client.name}: {outcome.lost} writes are lost")
    for log in load.programs:
        if lines := list(filter(REFUSAL.search, log.read_text(errors="replace").splitlines())):
            complaints.append(f"{log} has {len(lines)} lines such as: {lines[0][:300]}")
    for id, node in enumerate(shard.nodes):
        if count := node.metric("kv_wrong_passwords_total"):
            complaints.append(f"node {id} has counted {count:.0f} wrong passwords")
    if complaints:
        raise Failure("\n".join(["logins: clients with a right password were not served:", *complaints]))
