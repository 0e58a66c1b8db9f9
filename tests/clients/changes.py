"""CHANGES through the generic call of redis-py: a wait that times out, and a change."""

import redis

client = redis.Redis(port=21930)
cursor, _ = client.execute_command("CHANGES", "$")
cursor, changes = client.execute_command("CHANGES", cursor, "BLOCK", 1000)
assert changes == []
client.set("python", 1)
_, [[_, _, key, event]] = client.execute_command("CHANGES", cursor, "BLOCK", 1000)
print(key.decode(), event.decode())
