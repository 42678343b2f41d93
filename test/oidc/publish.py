"""Publishes each line of the input to the topic orders with librdkafka, and prints ok or the error. The arguments are its settings."""

import sys

from confluent_kafka import Producer

producer = Producer(dict(setting.split("=", 1) for setting in sys.argv[1:]))
for line in sys.stdin:
    producer.produce("orders", line.strip(), on_delivery=lambda error, _: print(error or "ok", flush=True))
    producer.flush()
