"""The Tidewire protocol, version 1: frames, batches and a connection.

This module was written from docs/protocol.md alone and needs only the standard library. Numbers in
comments are sections of that page. The code is meant for reading, not for speed: with much data, the
table-driven CRC-32C takes most of the time.
"""

import socket
import ssl
import struct
import sys
import time
from collections import namedtuple

Address = tuple[str, int]  # host and port

MAGIC = b"\xd7TWP"
HEADER = struct.Struct("<IBBI")  # Length, Op, Version:Flags, Corr (2)

HELLO, WELCOME, PING, PONG, GOAWAY, ERROR, OK = 1, 2, 4, 5, 6, 7, 8
METADATA, TOPOLOGY = 16, 17
OPEN, OPENED, PUBLISH, ACK, CLOSE = 32, 33, 34, 35, 36
RECORDS, SUBSCRIBE, CREDIT, UNSUBSCRIBE = 49, 50, 51, 52

KNOWN = {WELCOME, PING, PONG, GOAWAY, ERROR, OK, TOPOLOGY, OPENED, ACK, RECORDS}  # ops that a node sends

MORE = 1  # flag

FRAME_LIMIT = 1572864  # the largest Length that this program accepts; must be at least 1,314,816 (1)
MAX_HELLO_FRAME = 4096
MAX_BATCH = 1 << 20
MAX_FILTERED_BATCH = (1 << 20) + (256 << 10)

RETRIABLE, ENDS_CORR, ENDS_CONNECTION, ONE_BATCH = 1, 2, 4, 8  # bits of ERROR (10)

# Names of the codes (10). What to do about an error depends mostly on its bits.
CODES = {
    1: "INTERNAL", 2: "MALFORMED", 3: "TOO_LARGE", 4: "UNSUPPORTED", 5: "STATE", 6: "AUTH", 7: "DENIED",
    8: "IDLE", 9: "SHUTDOWN", 10: "OVERLOADED", 11: "WRONG_CLUSTER", 12: "DISCONNECTED", 20: "UNKNOWN_STREAM",
    21: "STREAM_EXISTS", 22: "SUBJECT_OVERLAP", 23: "BAD_NAME", 24: "SUBJECT_MISMATCH",
    25: "UNKNOWN_PARTITION", 26: "NOT_LEADER", 27: "STALE_MAP", 28: "LIMIT", 40: "BAD_CHECKSUM",
    41: "BAD_BATCH", 42: "BAD_SEQUENCE", 43: "SEQUENCE_GAP", 44: "PRODUCER_EXPIRED",
    45: "PRODUCER_FENCED", 46: "IN_FLIGHT", 47: "UNKNOWN_OUTCOME", 60: "OFFSET_RANGE",
    61: "DATA_LOSS", 62: "CREDIT",
}

FROM = {"first": 0, "last": 1, "next": 2, "offset": 3, "time": 4}


class Malformed(Exception):
    """Bytes that docs/protocol.md does not allow."""


class Closed(Exception):
    """The connection is lost. Unanswered requests can be sent again on a new one."""


class TLSRefused(Exception):
    """One side does not accept the other's certificate, or the node has no TLS. A retry does not help."""


def check_tls(err: OSError) -> None:
    """Raises TLSRefused if err is more than a lost connection."""
    reason = getattr(err, "reason", None) or ""
    if reason == "WRONG_VERSION_NUMBER":
        raise TLSRefused("the node does not use TLS") from None
    if "CERTIFICATE" in reason or "UNKNOWN_CA" in reason:
        raise TLSRefused(f"TLS failed: {err}") from None


class Unreachable(Closed):
    """No node answered at an address."""

    def __init__(self, host, port, why):
        super().__init__("cannot reach %s:%d: %s" % (host, port, why))
        self.where = "%s:%d" % (host, port)


class FailureReport:
    """Reports the first failure in a series of attempts to reach a node."""

    def __init__(self):
        self.printed = False

    def failed(self, err):
        if isinstance(err, Unreachable) and not self.printed:
            self.printed = True
            print("cannot reach %s, trying again …" % err.where, file=sys.stderr, flush=True)


class NodeError(Exception):
    """An ERROR frame (10)."""

    def __init__(self, code, bits, retry_after, sequence, value, leader, message):
        super().__init__("%s: %s" % (CODES.get(code, "code %d" % code), message))
        self.code, self.bits, self.retry_after = code, bits, retry_after / 1000
        self.sequence, self.value, self.leader = sequence, value, leader

    @property
    def name(self):
        return CODES.get(self.code, "INTERNAL")

    @property
    def retriable(self):
        return bool(self.bits & RETRIABLE)


# --- CRC-32C (6) and the partition function (7) ---


def _crc_table():
    table = []
    for value in range(256):
        for _ in range(8):
            value = value >> 1 ^ (0x82F63B78 if value & 1 else 0)
        table.append(value)
    return table


_CRC = _crc_table()


def crc32c(data):
    crc, table = 0xFFFFFFFF, _CRC
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


def partition_of(subject, key, partitions):
    return crc32c(key if key else subject.encode()) % partitions


# --- Encodings (1) ---


def uvarint(value):
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def varint(value):
    """Encodes a signed integer of 64 bits. Larger values wrap, which times need (6)."""
    value = (value + (1 << 63)) % (1 << 64) - (1 << 63)
    return uvarint(value << 1 if value >= 0 else (-value << 1) - 1)


def blob(data):
    return uvarint(len(data)) + data


def string(text):
    return blob(text.encode())


class Reader:
    """Reads one field after the other. It refuses any encoding but the shortest."""

    def __init__(self, data, start=0, end=None):
        self.data, self.at = data, start
        self.end = len(data) if end is None else end

    def left(self):
        return self.end - self.at

    def take(self, n):
        if n > self.left():
            raise Malformed("the data ends too early: a field needs %d bytes, %d are left" % (n, self.left()))
        self.at += n
        return self.data[self.at - n : self.at]

    def fixed(self, size, signed=False):
        return int.from_bytes(self.take(size), "little", signed=signed)

    def u8(self):
        return self.fixed(1)

    def bool(self):
        value = self.u8()
        if value > 1:
            raise Malformed("%d is neither 0 nor 1" % value)
        return value == 1

    def uvarint(self, bits=64):
        value = shift = 0
        while True:
            byte = self.u8()
            value |= (byte & 0x7F) << shift
            if byte < 0x80:
                break
            shift += 7
        if value >> bits or (byte == 0 and shift):
            raise Malformed("a varint is not minimal, or has more than %d bits" % bits)
        return value

    def varint(self):
        value = self.uvarint()
        return value >> 1 ^ -(value & 1)

    def blob(self):
        return self.take(self.uvarint())

    def string(self):
        try:
            return self.blob().decode()
        except UnicodeDecodeError:
            raise Malformed("a string is not UTF-8") from None

    def list(self, read):
        count = self.uvarint()
        if count > self.left():
            raise Malformed("%d items in %d bytes" % (count, self.left()))
        return [read(self) for _ in range(count)]

    def done(self):
        if self.left():
            raise Malformed("%d bytes after the last field" % self.left())


# --- Bodies of frames ---

Frame = namedtuple("Frame", "op version flags corr body")
Welcome = namedtuple(
    "Welcome",
    "version features cluster node frame_limit batch_limit in_flight_batches in_flight_bytes credit_limit idle server",
)
Node = namedtuple("Node", "id address bits")
Stream = namedtuple(
    "Stream",
    "id name bits map_version created replicas max_age max_bytes max_records subjects partitions",
)
Partition = namedtuple("Partition", "leader epoch start high_watermark bytes")
Topology = namedtuple("Topology", "map_version nodes streams")
Opened = namedtuple("Opened", "producer epoch next_sequence leader_epoch")
Ack = namedtuple("Ack", "quorum voters sequence count offset epoch")
Records = namedtuple("Records", "stream partition log_start high_watermark first next runs")
Run = namedtuple("Run", "base epoch time batches")

NODE_SELF = 1


def frame(op, corr, body=b"", flags=0):
    return HEADER.pack(6 + len(body), op, flags, corr) + body


def hello(software: str, cluster: bytes = bytes(16), credentials: bytes = b"") -> bytes:
    fields = struct.pack("<BBBII", 1, 1, 1, 0, FRAME_LIMIT)  # versions 1 to 1, the role of a client, no features
    return frame(HELLO, 0, fields + cluster + string(software) + string("token" if credentials else "") + blob(credentials))


def metadata_of_subject(corr, subject, create):
    return frame(METADATA, corr, b"\x02" + string(subject) + bytes([create]))


def open_producer(corr, stream, partition, map_version, producer=0, epoch=0):
    body = uvarint(stream) + uvarint(partition) + uvarint(map_version) + b"\x01"  # idempotent
    return frame(OPEN, corr, body + uvarint(producer) + struct.pack("<H", epoch))


def subscribe(corr, pattern, start, value, credit, positions):
    body = string(pattern) + bytes([start]) + uvarint(value) + uvarint(credit) + string("")
    body += uvarint(len(positions))
    for (stream, partition), offset in sorted(positions.items()):
        body += uvarint(stream) + uvarint(partition) + uvarint(offset)
    return frame(SUBSCRIBE, corr, body)


def decode(read, body):
    """Decodes a whole body with one of the functions below."""
    r = Reader(body)
    value = read(r)
    r.done()
    return value


def read_welcome(r):
    return Welcome(
        r.u8(), r.fixed(4), r.take(16), r.uvarint(), r.fixed(4), r.fixed(4),
        r.uvarint(32), r.uvarint(), r.uvarint(), r.uvarint(32) / 1000, r.string(),
    )


def read_error(r):
    return NodeError(
        r.fixed(2), r.u8(), r.uvarint(32), r.uvarint(), r.uvarint(), r.string(), r.string()
    )


def read_topology(r):
    def node(r):
        return Node(r.uvarint(), r.string(), r.u8())

    def partition(r):
        return Partition(r.uvarint(), r.uvarint(), r.uvarint(), r.uvarint(), r.uvarint())

    def stream(r):
        return Stream(
            r.uvarint(), r.string(), r.u8(), r.uvarint(), r.uvarint(), r.u8(),
            r.uvarint(), r.uvarint(), r.uvarint(), r.list(Reader.string), r.list(partition),
        )

    return Topology(r.uvarint(), r.list(node), r.list(stream))


def read_opened(r):
    return Opened(r.uvarint(), r.fixed(2), r.uvarint(), r.uvarint())


def read_ack(r):
    return Ack(r.u8(), r.u8(), r.uvarint(), r.uvarint(), r.uvarint(), r.uvarint())


def read_records(r):
    head = (r.uvarint(), r.uvarint(32), r.uvarint(), r.uvarint(), r.uvarint(), r.uvarint())
    if head[4] > head[5]:
        raise Malformed("first %d above next %d" % (head[4], head[5]))
    runs = []
    while r.left():
        runs.append(Run(r.uvarint(), r.uvarint(), r.uvarint(), r.blob()))
    return Records(*head, runs)


def read_empty(r):
    return None


# --- Batches and records (6) ---

ZSTD, MIXED, FILTERED = 1, 8, 16  # attributes

BATCH_HEADER = struct.Struct("<IIBBHQqB")  # Length, CRC, Format, Attributes, Count, Sequence, BaseTime, SubjectLength

Batch = namedtuple("Batch", "attributes count span sequence base_time subject records crc covered")
Record = namedtuple("Record", "offset time subject key headers value")


def encode_record(time_delta, key, headers, value):
    body = varint(time_delta) + blob(key) + uvarint(len(headers))
    for name, header_value in headers:
        body += string(name) + blob(header_value)
    return blob(body + value)


def batch_overhead(subject):
    return BATCH_HEADER.size + len(subject.encode())


def encode_batch(subject, sequence, base_time, count, records):
    """Encodes a batch with one subject. records is the concatenation of results of encode_record."""
    name = subject.encode()
    length = BATCH_HEADER.size - 4 + len(name) + len(records)
    head = BATCH_HEADER.pack(length, 0, 1, 0, count, sequence, base_time, len(name))
    covered = head[8:] + name + records
    return head[:4] + struct.pack("<I", crc32c(covered)) + covered


def read_batch(r):
    """Reads a batch, but does not decode its records. check_crc checks the CRC."""
    start = r.at
    length = r.fixed(4)
    if not 30 <= length <= MAX_FILTERED_BATCH - 4:
        raise Malformed("a batch of %d bytes" % (length + 4))
    r.at = start
    whole = r.take(4 + length)
    _, crc, kind, attributes, count, sequence, base_time, subject_length = BATCH_HEADER.unpack_from(whole)
    if kind != 1 or attributes & 7 > ZSTD:
        raise Malformed("batch format %d, compression %d: this program does not know them" % (kind, attributes & 7))
    if attributes & ~(ZSTD | MIXED | FILTERED) or not count or bool(attributes & MIXED) == bool(subject_length):
        raise Malformed("a batch with attributes %#x, %d records, a subject of %d bytes" % (attributes, count, subject_length))
    rest = Reader(whole, BATCH_HEADER.size)
    try:
        subject = rest.take(subject_length).decode()
    except UnicodeDecodeError:
        raise Malformed("a subject is not UTF-8") from None
    span = rest.fixed(2) if attributes & FILTERED else count
    if span < count:
        raise Malformed("%d records in a span of %d" % (count, span))
    return Batch(attributes, count, span, sequence, base_time, subject, rest.take(rest.left()), crc, whole[8:])


def check_crc(batch):
    return crc32c(batch.covered) == batch.crc


def raw_records(batch):
    if not batch.attributes & ZSTD:
        return batch.records
    r = Reader(batch.records)
    raw_length = r.fixed(4)
    if raw_length > MAX_BATCH:
        raise Malformed("raw records of %d bytes" % raw_length)
    try:
        from compression import zstd
    except ImportError:
        raise Malformed("the batch is compressed with zstd, which needs Python 3.14 or later") from None
    decoder = zstd.ZstdDecompressor()
    try:
        raw = decoder.decompress(r.take(r.left()), raw_length + 1)
    except zstd.ZstdError as err:
        raise Malformed("zstd: %s" % err) from None
    if len(raw) != raw_length or not decoder.eof or decoder.unused_data:
        raise Malformed("the records do not decompress to %d bytes, as the batch says" % raw_length)
    return raw


def read_records_of(batch, base):
    """Yields the records of a batch whose first offset is base."""
    r = Reader(raw_records(batch))
    last = -1
    for place in range(batch.count):
        delta = r.uvarint() if batch.attributes & FILTERED else place
        if not last < delta < batch.span:
            raise Malformed("offset delta %d after %d in a span of %d" % (delta, last, batch.span))
        last = delta
        one = Reader(r.blob())
        stamp = batch.base_time + one.varint()
        subject = one.string() if batch.attributes & MIXED else batch.subject
        key = one.blob()
        headers = one.list(lambda r: (r.string(), r.blob()))
        yield Record(base + delta, stamp, subject, key, headers, one.take(one.left()))
    r.done()


# --- Names (5) ---

_REFUSED = set(range(0x21)) | set(range(0x7F, 0xA1)) | {0x1680, 0x2028, 0x2029, 0x202F, 0x205F, 0x3000}
_REFUSED |= set(range(0x2000, 0x200B)) | {ord("/"), ord("\\")}


def check_name(text, wildcards=False):
    """Raises ValueError if text is not a valid subject or, with wildcards, not a valid filter."""
    kind = "filter" if wildcards else "subject"
    if not 1 <= len(text.encode()) <= 255:
        raise ValueError("a %s has 1 to 255 bytes, not %d" % (kind, len(text.encode())))
    tokens = text.split(".")
    for i, token in enumerate(tokens):
        if not token:
            raise ValueError("%s %r has an empty token" % (kind, text))
        if wildcards and (token == "*" or token == ">" and i == len(tokens) - 1):
            continue
        if any(c in "*>" or ord(c) in _REFUSED for c in token):
            raise ValueError("%s %r has a character that is not allowed" % (kind, text))


# --- A connection (3, 4) ---


class Connection:
    """One connection to a node.

    recv returns frames. Meanwhile it answers PING, and sends PING when it is time. If the connection
    is lost, the methods raise Closed. If an ERROR ends the connection, they raise NodeError.
    """

    def __init__(self, sock: socket.socket, software: str, cluster: bytes = bytes(16), credentials: bytes = b"") -> None:
        self.sock = sock
        self.received = bytearray()
        self.corr = 0
        self.limit = MAX_HELLO_FRAME
        self.idle = 5.0  # the time limit of the whole handshake
        self.going_away = False
        self.send(MAGIC + hello(software, cluster, credentials))
        answer = self.recv(5.0)
        if answer is None:
            raise Closed("no answer to HELLO within 5 s")
        if answer.op != WELCOME:
            raise Malformed("the answer to HELLO has op %d" % answer.op)
        self.welcome = decode(read_welcome, answer.body)
        self.limit = FRAME_LIMIT
        self.idle = self.welcome.idle

    def next_corr(self):
        self.corr += 1
        return self.corr

    def send(self, data: bytes, timeout: float = 60.0) -> None:
        try:
            self.sock.settimeout(timeout)
            self.sock.sendall(data)
        except OSError as err:
            raise Closed("the connection was lost: %s" % err) from None
        self.last_sent = time.monotonic()

    def recv(self, timeout):
        """Returns the next frame for the caller, or None if there is none within timeout seconds."""
        deadline = time.monotonic() + timeout
        while True:
            got = self._next_frame()
            if got is None:
                if not self._receive(deadline):
                    return None
            elif self._for_caller(got):
                return got

    def _next_frame(self):
        """Removes the first frame from the received bytes and returns it, or None if it is incomplete."""
        if len(self.received) < 4:
            return None
        length = int.from_bytes(self.received[:4], "little")
        if not 6 <= length <= self.limit:
            raise Malformed("a frame of length %d; is this a Tidewire node?" % length)
        if len(self.received) < 4 + length:
            return None
        _, op, version_flags, corr = HEADER.unpack_from(self.received)
        body = bytes(self.received[HEADER.size : 4 + length])
        del self.received[: 4 + length]
        if op == 0 or version_flags & 0x0E or version_flags == MORE and op in KNOWN - {TOPOLOGY}:
            raise Malformed("op %d with flags %#x" % (op, version_flags))
        return Frame(op, version_flags >> 4, version_flags & MORE, corr, body)

    def _receive(self, deadline):
        """Receives more bytes. Sends PING when it is time. Returns False if the deadline passes first."""
        while True:
            now = time.monotonic()
            wait = deadline - now
            if self.idle:
                due = self.last_sent + self.idle / 3 - now
                if due <= 0:
                    self.send(frame(PING, 0, bytes(8)))
                    continue
                wait = min(wait, due)
            try:
                self.sock.settimeout(max(wait, 0.0))
                data = self.sock.recv(1 << 18)
            except (socket.timeout, BlockingIOError, ssl.SSLWantReadError, ssl.SSLWantWriteError):
                if time.monotonic() >= deadline:
                    return False
                continue
            except OSError as err:
                check_tls(err)  # in TLS 1.3, the node refuses a certificate after the handshake (11)
                raise Closed("the connection was lost: %s" % err) from None
            if not data:
                raise Closed("the node closed the connection")
            self.received += data
            return True

    def _for_caller(self, got):
        if got.op not in KNOWN or got.version:
            return False  # from a later version: ignored (2)
        if got.op == PING:
            self.send(frame(PONG, got.corr, got.body))
        elif got.op == GOAWAY:
            self.going_away = True
        elif got.op == ERROR and got.corr == 0:
            raise decode(read_error, got.body)
        else:
            return got.op != PONG and not (got.op == TOPOLOGY and got.corr == 0)
        return False

    def ask(self, request, corr, want, read, timeout=30.0):
        """Sends a request and returns its only answer. Frames of other conversations are dropped."""
        self.send(request)
        deadline = time.monotonic() + timeout
        while True:
            got = self.recv(deadline - time.monotonic())
            if got is None:
                raise Closed("no answer within %g s" % timeout)
            if got.corr != corr or got.flags & MORE:
                continue
            if got.op == ERROR:
                raise decode(read_error, got.body)
            if got.op != want:
                raise Malformed("got op %d instead of %d" % (got.op, want))
            return decode(read, got.body)

    def close(self):
        self.sock.close()


def address(text: str) -> Address:
    """Splits host:port. The default port is 7420. An IPv6 address is in brackets: [::1]:7420."""
    host, colon, port = text.rpartition(":")
    if not colon:
        host, port = text, "7420"
    if not host or not port.isdigit() or not 0 < int(port) < 65536:
        raise ValueError("%r is not HOST:PORT" % text)
    return host.strip("[]"), int(port)
