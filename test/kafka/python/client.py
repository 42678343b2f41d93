"""Produces or consumes with confluent-kafka. It takes the arguments of kcat that programs_test.go lists."""

import argparse
import signal
import sys
import threading

from confluent_kafka import Consumer, KafkaException, Producer


def produce(settings: dict[str, str], topic: str, header: str) -> None:
    producer, outcomes = Producer(settings), []
    for line in sys.stdin:
        key, value = line.split()
        producer.produce(topic, value, key, headers=[tuple(header.split("="))], on_delivery=lambda error, _: outcomes.append(error))
    producer.flush()
    for error in filter(None, outcomes):
        raise KafkaException(error)


def consume(settings: dict[str, str], group: str, *topics: str) -> None:
    stop = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stop.set())
    consumer = Consumer({**settings, "group.id": group})
    consumer.subscribe(list(topics))
    while not stop.is_set():
        message = consumer.poll(0.1)
        if message is None:
            continue
        if message.error():
            raise KafkaException(message.error())
        headers = "".join(f"{name}={value.decode()}" for name, value in message.headers())
        key, value = message.key().decode(), message.value().decode()
        print(message.topic(), message.partition(), message.offset(), key, value, headers, flush=True)
    consumer.close()


def main() -> None:
    parser = argparse.ArgumentParser()
    parser.add_argument("-X", action="append")
    parser.add_argument("-G", nargs="+")
    parser.add_argument("-t")
    parser.add_argument("-H")
    args, _ = parser.parse_known_args()
    settings = dict(setting.split("=", 1) for setting in args.X)
    if args.G:
        consume(settings, *args.G)
    else:
        produce(settings, args.t, args.H)


if __name__ == "__main__":
    main()
