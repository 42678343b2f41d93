# A cluster of three nodes on one machine, to try it out. It has no authentication, so every program on this machine may do everything.
# It starts only if you agree to that with INSECURE=true.
#
#	export INSECURE=true
#	VERSION=0.3.0 docker compose up -d        or podman-compose
#	tidewire cluster status                   or docker compose exec a tidewire cluster status
#
# The image is localhost/tidewire, which `make release` builds. For one in a registry, set IMAGE and PULL_POLICY=missing.
#
# The nodes are at 127.0.0.1 of the host, at the ports 7420, 7421 and 7422. PORT_A, PORT_B and PORT_C choose others.
#
# Clients connect to the address that a leader advertises, so each address must work both on the host and in the containers. A name below
# .localhost does: on the host it means 127.0.0.1, and in the network of Compose it is the name of a container.
# For other clients, see compose.external.yaml.
name: tidewire

x-environment: &environment
  TIDEWIRE_INSECURE: ${INSECURE:?these nodes have no authentication, so set INSECURE=true if everybody who reaches them may do everything}
  TIDEWIRE_CLUSTER_NODES: tidewire-a.localhost:${PORT_A:-7420},tidewire-b.localhost:${PORT_B:-7421},tidewire-c.localhost:${PORT_C:-7422}
  TIDEWIRE_CLUSTER_SECRET: ${SECRET:-only-to-try-it-out}

x-node: &node
  image: ${IMAGE:-localhost/tidewire}:${VERSION:-latest}
  pull_policy: ${PULL_POLICY:-never}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Compose cannot tell a crash from a wrong setting, so the number of restarts has a limit.
  restart: on-failure:20
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, /usr/local/bin/tidewire, health, --quiet]
    interval: 5s
    start_period: 60s

services:
  a:
    <<: *node
    container_name: tidewire-a.localhost
    hostname: a
    environment:
      <<: *environment
      TIDEWIRE_LISTEN: 0.0.0.0:${PORT_A:-7420}
      TIDEWIRE_ADVERTISE: tidewire-a.localhost:${PORT_A:-7420}
      TIDEWIRE_SERVER: 127.0.0.1:${PORT_A:-7420}
    ports: ["127.0.0.1:${PORT_A:-7420}:${PORT_A:-7420}"]
    volumes: ["a:/var/lib/tidewire"]
  b:
    <<: *node
    container_name: tidewire-b.localhost
    hostname: b
    environment:
      <<: *environment
      TIDEWIRE_LISTEN: 0.0.0.0:${PORT_B:-7421}
      TIDEWIRE_ADVERTISE: tidewire-b.localhost:${PORT_B:-7421}
      TIDEWIRE_SERVER: 127.0.0.1:${PORT_B:-7421}
    ports: ["127.0.0.1:${PORT_B:-7421}:${PORT_B:-7421}"]
    volumes: ["b:/var/lib/tidewire"]
  c:
    <<: *node
    container_name: tidewire-c.localhost
    hostname: c
    environment:
      <<: *environment
      TIDEWIRE_LISTEN: 0.0.0.0:${PORT_C:-7422}
      TIDEWIRE_ADVERTISE: tidewire-c.localhost:${PORT_C:-7422}
      TIDEWIRE_SERVER: 127.0.0.1:${PORT_C:-7422}
    ports: ["127.0.0.1:${PORT_C:-7422}:${PORT_C:-7422}"]
    volumes: ["c:/var/lib/tidewire"]

volumes:
  a:
  b:
  c:
