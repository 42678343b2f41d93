#!/usr/bin/env python3
"""Prints the value of each record on a line of its own. It checks the checksum and order of all records.

    tidewire_consumer.py --filter 'orders.>' --from first --count 100

After a lost connection it continues with exactly the next record.
"""

import argparse
import random
import sys
import time

import tidewire_dial as dial
import tidewire_wire as wire

SOFTWARE = "tidewire-example-consumer/1.0"


class Consumer:
    """A subscription. Iterating over it yields (stream id, partition, wire.Record), in order within each partition."""

    def __init__(self, connect, pattern, start=0, value=0, credit=1 << 20, credit_step=None, give_up=60.0):
        self.connect = connect
        self.pattern, self.start, self.value = pattern, start, value
        self.credit = credit
        self.credit_step = credit_step or credit // 4
        self.give_up = give_up
        self.positions = {}  # (stream, partition) -> offset of the next record (9)
        self.conn = None
        self.handled = 0  # bytes that were handled and not given back as credit yet

    def __iter__(self):
        while True:
            self._subscribe()
            try:
                got = self.conn.recv(3600.0)
                if got is None or got.corr != self.corr:
                    continue
                if got.op == wire.ERROR:
                    self._error(wire.decode(wire.read_error, got.body))
                elif got.op == wire.RECORDS:
                    yield from self._records(wire.decode(wire.read_records, got.body))
                    self._handled(wire.HEADER.size + len(got.body))
                else:
                    raise wire.Malformed("a subscription got op %d" % got.op)
                if self.conn.going_away:
                    raise wire.Closed("the node is stopping")
            except wire.Closed as err:
                self._lost(err)
            except wire.NodeError as err:
                if not err.retriable:
                    raise
                self._lost(err)

    def close(self):
        """Ends the subscription. Records that still arrive are dropped."""
        if self.conn is None:
            return
        try:
            self.conn.send(wire.frame(wire.UNSUBSCRIBE, self.corr))
            deadline = time.monotonic() + 5
            while True:
                got = self.conn.recv(deadline - time.monotonic())
                if got is None or got.corr == self.corr and got.op == wire.OK:
                    break
        finally:
            self.conn.close()
            self.conn = None

    # -- one frame --

    def _records(self, frame):
        where = (frame.stream, frame.partition)
        if frame.first < self.positions.get(where, 0):
            raise wire.Malformed("partition %d goes back from %d to %d" % (where[1], self.positions[where], frame.first))
        for run in frame.runs:
            base, batches = run.base, wire.Reader(run.batches)
            while batches.left():
                batch = wire.read_batch(batches)
                if not wire.check_crc(batch):
                    # The batch was corrupted in transit: the node checks what it reads from its disk.
                    raise wire.Closed("the batch at offset %d of stream %d, partition %d fails its checksum" % (base, *where))
                try:
                    records = list(wire.read_records_of(batch, base))
                except wire.Malformed as err:  # the checksum is right, so the producer encoded it wrongly
                    print("offsets %d to %d cannot be read: %s" % (base, base + batch.span - 1, err), file=sys.stderr)
                    records = []
                for record in records:
                    if record.offset < frame.first:
                        continue  # nodes send whole batches, so the first one may begin before the requested offset
                    if record.offset < self.positions.get(where, 0):
                        raise wire.Malformed("offset %d arrives again" % record.offset)
                    self.positions[where] = record.offset + 1
                    yield frame.stream, frame.partition, record
                base += batch.span
            if base > frame.next:
                raise wire.Malformed("the frame has records up to offset %d, but says that the next one is %d" % (base, frame.next))
        self.positions[where] = frame.next

    def _handled(self, size):
        self.handled += size
        if self.handled >= self.credit_step:
            self.conn.send(wire.frame(wire.CREDIT, self.corr, wire.uvarint(self.handled)))
            self.handled = 0

    def _error(self, err):
        if err.bits & (wire.ENDS_CORR | wire.ENDS_CONNECTION):
            raise err
        print(str(err), file=sys.stderr)  # records are missing, and the node continues after them (9)

    # -- connections --

    def _subscribe(self):
        if self.conn is not None:
            return
        deadline = time.monotonic() + self.give_up
        delay = 0.01
        report = wire.FailureReport()
        while True:
            conn = None
            try:
                conn = self.connect()
                corr = conn.next_corr()
                credit = min(self.credit, conn.welcome.credit_limit)
                request = wire.subscribe(corr, self.pattern, self.start, self.value, credit, self.positions)
                conn.ask(request, corr, wire.OK, wire.read_empty)
                self.conn, self.corr, self.handled = conn, corr, 0
                return
            except (wire.Closed, wire.NodeError) as err:
                if conn:
                    conn.close()
                if isinstance(err, wire.NodeError) and not err.retriable or time.monotonic() > deadline:
                    raise
                report.failed(err)
                time.sleep(getattr(err, "retry_after", 0) or delay * random.uniform(0.5, 1))
                delay = min(delay * 2, 2.0)

    def _lost(self, err):
        print("%s; connecting again" % err, file=sys.stderr)
        if self.conn:
            self.conn.close()
            self.conn = None


def starting_point(text):
    """first, last, next, an offset, or time:UNIX_MS"""
    name, _, value = text.partition(":")
    if text.isdigit():
        return wire.FROM["offset"], int(text)
    if name == "time" and value.isdigit():
        return wire.FROM["time"], int(value)
    if text in ("first", "last", "next"):
        return wire.FROM[text], 0
    raise argparse.ArgumentTypeError("%r is not first, last, next, an offset or time:UNIX_MS" % text)


def main():
    parser = argparse.ArgumentParser(description="Print the values of records as they arrive.")
    dial.add_arguments(parser)
    parser.add_argument("--filter", required=True, help="such as orders.new, orders.* or orders.>")
    parser.add_argument("--from", dest="start", type=starting_point, default=(0, 0), help=starting_point.__doc__)
    parser.add_argument("--count", type=int, default=0, help="stop after this many records; 0: never")
    parser.add_argument("--long", action="store_true", help="print partition, offset, subject and key before each value")
    args = parser.parse_args()
    out = sys.stdout.buffer
    consumer = None
    try:
        wire.check_name(args.filter, wildcards=True)
        dialer = dial.Dialer(dial.servers_of(args)[:1], SOFTWARE, dial.security_of(args))  # it reads at one node
        consumer = Consumer(dialer.connect, args.filter, *args.start)
        for n, (_, partition, record) in enumerate(consumer, 1):
            if args.long:
                out.write(b"%d %d %s %s " % (partition, record.offset, record.subject.encode(), record.key or b"-"))
            out.write(record.value + b"\n")
            if not args.count:
                out.flush()
            if n == args.count:
                break
        out.flush()
        consumer.close()
    except BrokenPipeError:
        sys.stderr.close()  # the program that read the output has ended
    except KeyboardInterrupt:
        out.flush()
        if consumer:
            consumer.close()
    except (wire.Closed, wire.NodeError, wire.Malformed, wire.TLSRefused, OSError, ValueError) as err:
        out.flush()
        sys.exit("tidewire_consumer: %s" % err)


if __name__ == "__main__":
    main()
