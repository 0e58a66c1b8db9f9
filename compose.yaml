# Three nodes of Moon: `docker compose up --wait`. docs/start/helm-and-compose.md describes this file.
# Clients on the host connect to 127.0.0.1 at the ports 6379 to 6381, and clients in other containers to moon:6379.
# MOON_PASSWORD sets a password without single quotes and commas, and MOON_IMAGE names another image.
# The project has the name of this folder, or that of COMPOSE_PROJECT_NAME. Its containers and volumes begin with that name.

x-node: &node
  # `packaging/build redis` builds this image. It has redis-cli, and wget for the health check.
  image: ${MOON_IMAGE:-moon-redis:0.7.0}
  # The first node that starts writes a random cluster secret. The variables below take the place of a configuration file.
  entrypoint:
    - /bin/sh
    - -ec
    - |
      secret=$$KVSERVER_CLUSTER_SECRET_FILE
      if [ ! -e "$$secret" ]; then
        new=$$(mktemp "$$secret.XXXXXX")
        head -c 32 /dev/urandom >"$$new"
        hex=$$(sha256sum <"$$new")
        echo "$${hex%% *}" >"$$new"
        sync "$$new"
        ln "$$new" "$$secret" 2>/dev/null || true
        rm "$$new"
      fi
      exec /usr/bin/kvserver --file=/dev/null "$$@"
    - kvserver
  user: "999:999"
  restart: unless-stopped
  # A graceful shutdown first moves the clients and the leadership to the other nodes.
  stop_grace_period: 30s
  networks:
    default:
      aliases: [moon]
  healthcheck:
    test: [CMD, wget, -q, -Y, "off", -O, "-", "http://127.0.0.1:21940/readyz"]
    interval: 2s
    start_period: 10m
  # Each variable KVSERVER_KEY sets a key of `kvserver reference`.
  environment:
    KVSERVER_DATA: /data
    KVSERVER_PASSWORD: "'${MOON_PASSWORD:-}'"
    # The nodes log in to each other with this secret, and so does kvctl in these containers.
    KVSERVER_CLUSTER_SECRET_FILE: /run/moon/cluster-secret
    KVCTL_SECRET_FILE: /run/moon/cluster-secret
    # Without a password, all containers of the network may read and write.
    KVSERVER_PROTECTED_MODE: "off"
    KVSERVER_RPC_PLAINTEXT: anywhere
    KVSERVER_HELLO_SERVER: redis
    # Cluster clients use port 16379, and Sentinel clients 26379.
    KVSERVER_STRICT_PORTS: "on"
    KVSERVER_SENTINEL_PORT_OFFSET: 20000
    KVSERVER_REPLICA_PORT_OFFSET: 200
    KVSERVER_NODE0IP: moon-0
    KVSERVER_NODE0PORT: 21920
    KVSERVER_NODE0RESP: 6379
    KVSERVER_NODE0HTTP: 21940
    KVSERVER_NODE0LISTEN: 0.0.0.0
    KVSERVER_NODE1IP: moon-1
    KVSERVER_NODE1PORT: 21920
    KVSERVER_NODE1RESP: 6379
    KVSERVER_NODE1HTTP: 21940
    KVSERVER_NODE1LISTEN: 0.0.0.0
    KVSERVER_NODE2IP: moon-2
    KVSERVER_NODE2PORT: 21920
    KVSERVER_NODE2RESP: 6379
    KVSERVER_NODE2HTTP: 21940
    KVSERVER_NODE2LISTEN: 0.0.0.0

services:
  moon-0:
    <<: *node
    command: [--id=0]
    ports: ["127.0.0.1:6379:6379", "127.0.0.1:21940:21940"]
    volumes: ["moon-0:/data", "secret:/run/moon"]
  moon-1:
    <<: *node
    command: [--id=1]
    ports: ["127.0.0.1:6380:6379", "127.0.0.1:21941:21940"]
    volumes: ["moon-1:/data", "secret:/run/moon"]
  moon-2:
    <<: *node
    command: [--id=2]
    ports: ["127.0.0.1:6381:6379", "127.0.0.1:21942:21940"]
    volumes: ["moon-2:/data", "secret:/run/moon"]

volumes:
  moon-0:
  moon-1:
  moon-2:
  secret:
