# Adds external addresses to compose.yaml, for clients that cannot resolve its names or run on another machine.
#
#	INSECURE=true VERSION=0.3.0 docker compose -f compose.yaml -f compose.external.yaml up -d
#	tidewire cluster status --server 127.0.0.1:7430
#
# EXTERNAL_IP is an IPv4 address of the host; by default 127.0.0.1. Everybody who reaches it may do everything.
# EXTERNAL_A, EXTERNAL_B and EXTERNAL_C choose other ports than 7430, 7431 and 7432.
services:
  a:
    environment:
      TIDEWIRE_ADVERTISE_EXTERNAL: ${EXTERNAL_IP:-127.0.0.1}:${EXTERNAL_A:-7430}
    ports: ["${EXTERNAL_IP:-127.0.0.1}:${EXTERNAL_A:-7430}:${EXTERNAL_A:-7430}"]
  b:
    environment:
      TIDEWIRE_ADVERTISE_EXTERNAL: ${EXTERNAL_IP:-127.0.0.1}:${EXTERNAL_B:-7431}
    ports: ["${EXTERNAL_IP:-127.0.0.1}:${EXTERNAL_B:-7431}:${EXTERNAL_B:-7431}"]
  c:
    environment:
      TIDEWIRE_ADVERTISE_EXTERNAL: ${EXTERNAL_IP:-127.0.0.1}:${EXTERNAL_C:-7432}
    ports: ["${EXTERNAL_IP:-127.0.0.1}:${EXTERNAL_C:-7432}:${EXTERNAL_C:-7432}"]
