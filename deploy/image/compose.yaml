# A cluster of three nodes on one machine, to try it out: everybody who reaches these containers may do everything.
#
#	VERSION=0.1.0 docker compose up -d        or podman-compose
#	docker compose exec a tidewire cluster status
name: tidewire

x-node: &node
  image: ${IMAGE:-ghcr.io/tidewire/tidewire}:${VERSION:-latest}
  environment:
    TIDEWIRE_LISTEN: 0.0.0.0:7420
    TIDEWIRE_INSECURE: "true"
    TIDEWIRE_CLUSTER_NODES: a:7420,b:7420,c:7420
    TIDEWIRE_CLUSTER_SECRET: ${SECRET:-only-to-try-it-out}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: on-failure
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, /usr/local/bin/tidewire, health, --quiet]
    interval: 5s
    start_period: 60s

services:
  a:
    <<: *node
    hostname: a
    command: [server, --advertise, "a:7420"]
    volumes: ["a:/var/lib/tidewire"]
  b:
    <<: *node
    hostname: b
    command: [server, --advertise, "b:7420"]
    volumes: ["b:/var/lib/tidewire"]
  c:
    <<: *node
    hostname: c
    command: [server, --advertise, "c:7420"]
    volumes: ["c:/var/lib/tidewire"]

volumes:
  a:
  b:
  c:
