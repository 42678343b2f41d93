#!/usr/bin/env python3
"""Publishes each line of a file, or of standard input, as one record, and waits until all are durable.

    tidewire_producer.py --subject orders.new lines.txt
    tail -f log | tidewire_producer.py --subject logs.web --server node1,node2 --certs certs/clients/web

The producer is idempotent: each record is stored once, even if it fails over to another node.
"""

from __future__ import annotations

import argparse
import collections
import contextlib
import queue
import random
import sys
import threading
import time
from typing import BinaryIO, Callable

import tidewire_dial as dial
import tidewire_wire as wire

SOFTWARE = "tidewire-example-producer/1.0"
BATCH_RECORDS = 500
BATCH_BYTES = 64 << 10  # approximately; the limit of the node is much higher

Sent = collections.namedtuple("Sent", "sequence count data")


class Producer:
    """Publishes to one subject, in order. It sends several batches before the first answer, up to the limits of the node (4).

    unacked has every batch that is not acknowledged, in order of sequences. in_flight has those that were
    sent on this connection and not answered. If the node refuses a batch, the producer sends nothing
    until all batches in flight have their answer. Then it sends the unacknowledged batches again, from
    the first one. This is the simplest correct way to handle gaps (8).
    """

    def __init__(
        self, dialer: dial.Dialer, subject: str, now: Callable[[], float] = time.time, give_up: float = 60.0,
        ack_timeout: float = 10.0,
    ) -> None:
        self.dialer = dialer
        self.subject = subject
        self.now = now
        self.give_up = give_up  # seconds without a leader after which the producer fails
        self.ack_timeout = ack_timeout  # seconds without an answer after which it looks for the leader again
        self.conn: wire.Connection | None = None
        self.corr = 0
        self.producer, self.epoch, self.sequence = 0, 0, 0
        self.leader_epoch = 0  # of the last ACK in this partition
        self.partition: int | None = None
        self.unacked: collections.deque[Sent] = collections.deque()
        self.in_flight: dict[int, Sent] = {}  # by sequence
        self.waiting_since = 0.0  # for an answer to the batches in flight
        self.pause_until: float | None = None  # set after a refusal: the time when sending continues
        self.acked = 0
        self.last_offset = -1
        self.durable_on = (0, 0)

    # -- public methods --

    def publish(self, values: list[bytes]) -> int:
        """Sends one batch with the first values. Returns how many values it has; at least one."""
        base_time = int(self.now() * 1000)
        limit = self._conn().welcome.batch_limit
        records, count = bytearray(), 0
        for value in values[:BATCH_RECORDS]:
            record = wire.encode_record(0, b"", [], value)
            size = wire.batch_overhead(self.subject) + len(records) + len(record)
            if count and size > min(BATCH_BYTES, limit):
                break
            if size > limit:
                raise ValueError("a record of %d bytes does not fit into a batch of %d" % (len(value), limit))
            records += record
            count += 1
        data = wire.encode_batch(self.subject, self.sequence, base_time, count, bytes(records))
        self.unacked.append(Sent(self.sequence, count, data))
        self.sequence += count
        self.exchange(0)
        while len(self.unacked) > len(self.in_flight):  # the node's limit is reached: wait for ACKs
            self.exchange(1.0)
        return count

    def flush(self) -> None:
        while self.unacked:
            self.exchange(1.0)

    def close(self) -> None:
        self.flush()
        if self.conn:
            with contextlib.suppress(wire.Closed, wire.NodeError):  # all records are stored
                self.conn.ask(wire.frame(wire.CLOSE, self.corr), self.corr, wire.OK, wire.read_empty, self.ack_timeout)
            self.conn.close()
            self.conn = None

    def exchange(self, timeout: float) -> None:
        """Sends the batches that may be sent, and handles answers. Waits at most timeout seconds."""
        conn = self._conn()
        try:
            self._send(conn)
            wait = timeout
            if self.pause_until is not None and not self.in_flight:
                wait = min(wait, max(self.pause_until - time.monotonic(), 0))
            got = conn.recv(wait)
            while got is not None:
                self._answer(got)
                got = conn.recv(0)
            if self.in_flight and time.monotonic() - self.waiting_since > self.ack_timeout:
                raise wire.Closed("no answer within %g s" % self.ack_timeout)  # a dead machine closes no connection
            self._send(conn)
        except wire.Closed as err:
            self._lost(conn, err)
        except wire.NodeError as err:
            if not err.retriable:
                raise
            self._lost(conn, err)

    # -- sending --

    def _send(self, conn: wire.Connection) -> None:
        if self.pause_until is not None:
            if self.in_flight or time.monotonic() < self.pause_until:
                return
            self.pause_until = None
        welcome = conn.welcome
        in_flight_bytes = sum(len(sent.data) for sent in self.in_flight.values())
        if not self.in_flight:
            self.waiting_since = time.monotonic()
        out = bytearray()
        for sent in self.unacked:
            if sent.sequence in self.in_flight:
                continue
            in_flight_bytes += len(sent.data)
            if len(self.in_flight) >= welcome.in_flight_batches or in_flight_bytes > welcome.in_flight_bytes:
                break
            self.in_flight[sent.sequence] = sent
            out += wire.frame(wire.PUBLISH, self.corr, sent.data)
        if out:
            conn.send(out, self.ack_timeout)

    # -- answers --

    def _answer(self, got: wire.Frame) -> None:
        if got.corr != self.corr:
            return
        self.waiting_since = time.monotonic()
        if got.op == wire.ACK:
            self._ack(wire.decode(wire.read_ack, got.body))
        elif got.op == wire.ERROR:
            err = wire.decode(wire.read_error, got.body)
            if err.bits & wire.ONE_BATCH and err.retriable and err.name not in ("NOT_LEADER", "SHUTDOWN"):
                if err.sequence not in self.in_flight:
                    raise wire.Closed("got an error about a batch that is not in flight: %s" % err)
                del self.in_flight[err.sequence]
                self.pause_until = time.monotonic() + err.retry_after
            else:
                raise err
        else:
            raise wire.Malformed("a producer got op %d" % got.op)

    def _ack(self, ack: wire.Ack) -> None:
        """Removes the batches that the ACK covers: whole batches, from the first unacknowledged one."""
        end = ack.sequence + ack.count
        if self.unacked and ack.sequence > self.unacked[0].sequence or end > self.sequence:
            raise wire.Malformed("the ACK of sequences %d to %d is out of order" % (ack.sequence, end))
        while self.unacked and self.unacked[0].sequence + self.unacked[0].count <= end:
            sent = self.unacked.popleft()
            self.in_flight.pop(sent.sequence, None)
            self.acked += sent.count
        self.leader_epoch = max(self.leader_epoch, ack.epoch)
        self.last_offset = ack.offset + ack.count - 1
        self.durable_on = (ack.quorum, ack.voters)

    # -- connections --

    def _conn(self) -> wire.Connection:
        """Returns the connection to the partition's leader. If there is none, connects and opens the producer."""
        if self.conn is None:
            deadline = time.monotonic() + self.give_up
            delay = 0.01
            report = wire.FailureReport()
            while True:
                try:
                    self.conn = self._open()
                    break
                except (wire.Closed, wire.NodeError) as err:
                    if isinstance(err, wire.NodeError) and not err.retriable or time.monotonic() > deadline:
                        raise
                    report.failed(err)
                    wait = getattr(err, "retry_after", 0) or delay * random.uniform(0.5, 1)
                    time.sleep(wait)
                    delay = min(delay * 2, 2.0)
        return self.conn

    def _open(self) -> wire.Connection:
        conn = self.dialer.connect()
        try:
            corr = conn.next_corr()
            topology = conn.ask(wire.metadata_of_subject(corr, self.subject, True), corr, wire.TOPOLOGY, wire.read_topology)
            self.dialer.learn(wire.address(node.address) for node in topology.nodes if node.address)
            if len(topology.streams) != 1:
                raise wire.Malformed("the answer to METADATA of a subject has %d streams" % len(topology.streams))
            stream = topology.streams[0]
            number = wire.partition_of(self.subject, b"", len(stream.partitions))
            if self.unacked:
                number = self.partition  # the stream may have more partitions now, but this one may have stored the batches (7)
            leader = stream.partitions[number].leader
            nodes = {node.id: node for node in topology.nodes}
            if leader in nodes and not nodes[leader].bits & wire.NODE_SELF:
                conn.close()
                conn = self.dialer.connect(wire.address(nodes[leader].address))
            self.corr = conn.next_corr()
            request = wire.open_producer(self.corr, stream.id, number, stream.map_version, self.producer, self.epoch)
            opened = conn.ask(request, self.corr, wire.OPENED, wire.read_opened)
            if number != self.partition:
                self.partition, self.sequence = number, opened.next_sequence  # each partition has its own sequence
                self.leader_epoch = 0
            if opened.leader_epoch < self.leader_epoch:  # it lacks acknowledged batches (8)
                raise wire.Closed("the node is a deposed leader")
            first = self.unacked[0].sequence if self.unacked else self.sequence
            if opened.next_sequence < first:
                raise RuntimeError(
                    "the node has forgotten producer %d: the records from sequence %d on may or may not be stored"
                    % (self.producer, first)
                )
        except BaseException:
            conn.close()
            raise
        self.producer, self.epoch = opened.producer, opened.epoch
        return conn

    def _lost(self, conn: wire.Connection, err: Exception) -> None:
        print("%s; connecting again" % err, file=sys.stderr)
        conn.close()
        self.conn = None
        self.in_flight.clear()
        self.pause_until = None


def read_lines(stream: BinaryIO, lines: queue.Queue[bytes | None]) -> None:
    for line in stream:
        lines.put(line[:-1] if line.endswith(b"\n") else line)
    lines.put(None)


def run(producer: Producer, stream: BinaryIO) -> None:
    """Publishes the lines of stream. A batch has all lines that are waiting."""
    lines: queue.Queue[bytes | None] = queue.Queue(maxsize=4 * BATCH_RECORDS)
    threading.Thread(target=read_lines, args=(stream, lines), daemon=True).start()
    waiting: list[bytes] = []
    more = True
    while more or waiting:
        try:
            while more and len(waiting) < BATCH_RECORDS:
                line = lines.get_nowait() if waiting else lines.get(timeout=0.1)
                if line is None:
                    more = False
                else:
                    waiting.append(line)
        except queue.Empty:
            pass
        if waiting:
            del waiting[: producer.publish(waiting)]
        else:
            producer.exchange(0)  # no line is waiting: handle answers and PING


def main() -> None:
    parser = argparse.ArgumentParser(description="Publish each line as a record, durably.")
    dial.add_arguments(parser)
    parser.add_argument("--subject", required=True)
    parser.add_argument("file", nargs="?", default="-", help="a file, or - for standard input")
    args = parser.parse_args()
    producer = None
    try:
        wire.check_name(args.subject)
        dialer = dial.Dialer(dial.servers_of(args), SOFTWARE, dial.security_of(args))
        # Not sys.stdin: Python closes it at exit, and aborts if read_lines is still waiting for a line from it.
        stream = open(sys.stdin.fileno(), "rb", closefd=False) if args.file == "-" else open(args.file, "rb")
        producer = Producer(dialer, args.subject)
        run(producer, stream)
        producer.close()
    except KeyboardInterrupt:
        sys.exit("tidewire_producer: interrupted; %d records are stored" % (producer.acked if producer else 0))
    except (wire.Closed, wire.NodeError, wire.Malformed, wire.TLSRefused, OSError, ValueError, RuntimeError) as err:
        sys.exit("tidewire_producer: %s" % err)
    if producer.acked == 0:
        print("published 0 records")
        return
    print(
        "published %d records, last offset %d, durable on %d of %d replicas"
        % (producer.acked, producer.last_offset, *producer.durable_on)
    )


if __name__ == "__main__":
    main()
