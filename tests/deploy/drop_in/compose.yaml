# Service definitions in the styles of popular projects. image_test.py changes only their image, and starts each in a
# volume that Valkey has left. x-test says who owns that volume, whether it has an AOF, and what a client should find.
# Every service loads Valkey's data, even one whose own writes do not persist.
name: drop-in

services:
  immich:
    image: valkey/valkey:8-bookworm
    healthcheck: {test: redis-cli ping || exit 1}
    volumes: ["${VOLUME}:/data"]
  nextcloud:
    image: redis:alpine
    command: redis-server --requirepass ${REDIS_PASSWORD}
    volumes: ["${VOLUME}:/data"]
    x-test: {password: hush}
  nextcloud-read-only:
    image: redis:alpine
    user: "999"
    read_only: true
    init: true
    cap_drop: [ALL]
    command: [redis-server, --requirepass, "${REDIS_PASSWORD}"]
    environment: {REDIS_HOST_PASSWORD: "${REDIS_PASSWORD}"}
    healthcheck: {test: [CMD-SHELL, 'redis-cli -a "$$REDIS_HOST_PASSWORD" PING | grep -qx PONG']}
    volumes: ["${VOLUME}:/data"]
    x-test: {password: hush}
  sentry:
    image: redis:6.2-alpine
    command: [redis-server, /usr/local/etc/redis/redis.conf]
    healthcheck: {test: redis-cli ping | grep PONG}
    volumes: ["${VOLUME}:/data", "./redis.conf:/usr/local/etc/redis/redis.conf:ro"]
  mastodon:
    image: redis:7-alpine
    healthcheck: {test: [CMD, redis-cli, ping]}
    volumes: ["${VOLUME}:/data"]
    x-test: {owner: 0}
  authentik:
    image: redis:alpine
    command: --save 60 1 --loglevel warning
    healthcheck: {test: [CMD-SHELL, redis-cli ping | grep PONG]}
    volumes: ["${VOLUME}:/data"]
  paperless:
    image: redis:8
    volumes: ["${VOLUME}:/data"]
  argo-cd:
    image: redis:7-alpine
    user: "999"
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    command: [--save, "", --appendonly, "no", "--requirepass ${REDIS_PASSWORD}"]
    volumes: ["${VOLUME}:/data:ro"]
    x-test: {password: hush, persists: false}
  airflow:
    image: redis:7.2-bookworm
    expose: [6379]
    healthcheck: {test: [CMD, redis-cli, ping]}
    volumes: ["${VOLUME}:/data"]
  n8n:
    image: redis:6-alpine
    healthcheck: {test: [CMD, redis-cli, --raw, incr, ping]}
    volumes: ["${VOLUME}:/data"]
  netbox:
    image: valkey/valkey:8.1-alpine
    command: [sh, -c, valkey-server --appendonly yes --requirepass $$REDIS_PASSWORD]
    environment: {REDIS_PASSWORD: "${REDIS_PASSWORD}"}
    healthcheck: {test: '[ $$(valkey-cli --pass "$${REDIS_PASSWORD}" ping) = PONG ]'}
    volumes: ["${VOLUME}:/data"]
    x-test: {owner: 0, aof: true, password: hush}
  searxng:
    image: valkey/valkey:8-alpine
    command: valkey-server --save 30 1 --loglevel warning
    cap_drop: [ALL]
    cap_add: [SETGID, SETUID, DAC_OVERRIDE]
    volumes: ["${VOLUME}:/data"]
  chatwoot:
    image: redis:alpine
    command: [sh, -c, 'redis-server --requirepass "$$REDIS_PASSWORD"']
    environment: {REDIS_PASSWORD: "${REDIS_PASSWORD}"}
    volumes: ["${VOLUME}:/data"]
    x-test: {owner: 0, password: hush}
  dify:
    image: redis:6-alpine
    command: redis-server --requirepass ${REDIS_PASSWORD}
    environment: {REDISCLI_AUTH: "${REDIS_PASSWORD}"}
    healthcheck: {test: [CMD-SHELL, redis-cli ping | grep -q PONG]}
    volumes: ["${VOLUME}:/data"]
    x-test: {password: hush}
  penpot:
    image: valkey/valkey:8.1
    environment: [VALKEY_EXTRA_FLAGS=--maxmemory 128mb --maxmemory-policy volatile-lfu]
    healthcheck: {test: [CMD-SHELL, valkey-cli config get maxmemory-policy | grep volatile-lfu]}
    volumes: ["${VOLUME}:/data"]
  zulip:
    image: redis:alpine
    command:
      - sh
      - -euc
      - |
        echo "requirepass '$$REDIS_PASSWORD'" > /etc/redis.conf
        exec redis-server /etc/redis.conf
    environment: {REDIS_PASSWORD: "${REDIS_PASSWORD}"}
    volumes: ["${VOLUME}:/data"]
    x-test: {owner: 0, password: hush}
  own-user:
    image: valkey/valkey:9
    user: "1000:1000"
    command: valkey-server --appendonly yes --appendfsync everysec --port 6380 --requirepass ${REDIS_PASSWORD}
    environment: {VALKEYCLI_AUTH: "${REDIS_PASSWORD}"}
    healthcheck: {test: [CMD-SHELL, valkey-cli -p 6380 ping | grep PONG]}
    volumes: ["${VOLUME}:/data"]
    x-test: {owner: 1000, aof: true, password: hush, port: 6380}
  named-user:
    image: redis:7
    user: redis
    entrypoint: redis-server --appendonly yes --maxmemory-policy noeviction
    volumes: ["${VOLUME}:/data"]
    x-test: {aof: true}
  file-as-command:
    image: redis:7
    command: /etc/redis/redis.conf
    healthcheck: {test: [CMD, /usr/local/bin/redis-cli, ping]}
    volumes: ["${VOLUME}:/data", "./redis.conf:/etc/redis/redis.conf:ro"]
  single-node-cluster:
    image: redis:7
    user: root
    command: /usr/local/bin/redis-server --cluster-enabled yes --cluster-config-file nodes.conf --appendonly yes
    healthcheck: {test: [CMD-SHELL, "redis-cli cluster info | grep cluster_state:ok"]}
    volumes: ["${VOLUME}:/data"]
    x-test: {owner: 0, aof: true}
