package wire

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"
)

const document = "../../docs/protocol.md"

// newYear is 2026-01-01T00:00:00Z in Unix ms. All vectors use this time.
const newYear = 1767225600000

var cluster = [16]byte{0x01, 0x23, 0x45, 0x67, 0x89, 0xab, 0xcd, 0xef, 0x10, 0x32, 0x54, 0x76, 0x98, 0xba, 0xdc, 0xfe}

// A vector is a frame, or only a batch. Its bytes are in testdata and in the document.
type vector struct {
	name string
	op   Op // 0 for a batch
	corr uint32
	body body
}

var (
	oneSubject = batch{
		Sequence: 40, BaseTime: newYear, Subject: "orders",
		Records: []record{{Time: newYear, Value: "first"}, {Time: newYear + 5, Value: "second"}},
	}
	mixed = batch{
		Attributes: AttrMixed, Sequence: 42, BaseTime: newYear,
		Records: []record{
			{Time: newYear, Subject: "orders.new", Value: "a"},
			{Time: newYear - 1, Subject: "orders.paid", Value: "bc"},
			{Time: newYear + 300, Subject: "orders.new", Value: ""},
		},
	}
	filtered = batch{
		Attributes: AttrMixed | AttrFiltered, Sequence: 42, BaseTime: newYear, Span: 3,
		Records: []record{
			{Offset: 0, Time: newYear, Subject: "orders.new", Value: "a"},
			{Offset: 2, Time: newYear + 300, Subject: "orders.new", Value: ""},
		},
	}
	keyed = batch{
		Sequence: 45, BaseTime: newYear, Subject: "orders",
		Records: []record{
			{Time: newYear, Key: "customer-7", Headers: [][2]string{{"type", "order.v1"}, {"trace", "\x00\xff"}}, Value: `{"total":12}`},
			{Time: newYear, Value: "no key, no header"},
		},
	}
	compressed = batch{
		Attributes: AttrZstd, Sequence: 47, BaseTime: newYear, Subject: "orders",
		Records: []record{
			{Time: newYear, Value: "the same words again"}, {Time: newYear, Value: "the same words again"},
			{Time: newYear, Value: "the same words again"}, {Time: newYear, Value: "the same words again"},
		},
		Zstd: unhex("28b52ffd00000d01008401170000007468652073616d6520776f72647320616761696e0154140428d406"),
	}
	sixteen = batch{
		Sequence: 3_000_000, BaseTime: newYear, Subject: "orders",
		Records: []record{{Time: newYear, Value: "0123456789abcdef"}},
	}
	account = batch{
		Sequence: 42, BaseTime: newYear, Subject: "users",
		Records: []record{{Time: newYear, Key: "4711", Value: "Ada"}},
	}
	invoice    = IDOf("invoice-7")
	sixteenAck = Ack{Quorum: 2, Voters: 3, Sequence: 3_000_000, Count: 1, Offset: 5_000_000, Epoch: 7}
)

var (
	hello = &helloBody{Hello{
		MinVersion: 1, MaxVersion: 1, Role: RoleClient, FrameLimit: DefaultFrameLimit, Client: "example/1.0", Credentials: []byte{},
	}}
	welcome = &welcomeBody{Welcome{
		Version: 1, Cluster: cluster, Node: 1, FrameLimit: DefaultFrameLimit, BatchLimit: MaxBatch,
		InFlightBatches: 256, InFlightBytes: 16 << 20, CreditLimit: 64 << 20, Idle: 2 * time.Minute, Server: "tidewire/0.1.0",
	}}
	metadata = &metadataBody{Select: SelectSubject, Name: "orders", Create: true}
	topology = &topologyBody{Topology{
		MapVersion: 9,
		Nodes:      []NodeInfo{{ID: 1, Address: "127.0.0.1:7420", Bits: NodeSelf}},
		Streams: []StreamInfo{{
			ID: 5, Name: "orders", MapVersion: 8, Created: newYear, Replicas: 1,
			Retention: Retention{MaxAge: 7 * 24 * time.Hour}, Subjects: []string{"orders", "orders.>"},
			Partitions: []PartitionInfo{{Leader: 1, Epoch: 7, Start: 100, HighWatermark: 1140, Bytes: 65536}},
		}},
	}}
	open    = &openBody{Open{Stream: 5, Partition: 0, MapVersion: 8, Idempotent: true}}
	consume = &consumeBody{Consume{
		Stream: 5, Consumer: "billing", Member: "host-1/4711", Config: ConsumerConfig{Kind: KindPositions, Filters: []string{"orders.>"}},
		Credit: 1 << 20, Session: 10 * time.Second,
	}}
	opened = &openedBody{Opened{Producer: 77, NextSequence: 0, LeaderEpoch: 7}}
)

var (
	workers = Source{Consumer: "workers", Stream: 5, Generation: 300}
	nightly = Source{Import: IDOf("nightly"), Subject: "orders"}
	result  = Conditions{
		Sources: []Source{workers},
		Origins: []Origin{{Source: 1, Sequence: 41, Tag: 0xae177e1d265e2dfc}, {}},
		IDs:     idsOf("workers/5/0/41/1767225600000/0", ""),
	}
)

// idsOf returns Conditions.IDs for records with these names.
func idsOf(names ...string) (ids []byte) {
	for _, name := range names {
		id := IDOf(name)
		ids = append(ids, id[:]...)
	}
	return ids
}

var vectors = []vector{
	{"hello", OpHello, 0, hello},
	{"welcome", OpWelcome, 0, welcome},
	{"auth", OpAuth, 0, &authBody{Auth{Mechanism: "TOKEN", Data: []byte("s3cret")}}},
	{"ping", OpPing, 0, &pingBody{Ping{0x0123456789abcdef}}},
	{"pong", OpPong, 0, &pingBody{Ping{0x0123456789abcdef}}},
	{"goaway", OpGoaway, 0, &goawayBody{Goaway{Code: CodeShutdown, Drain: 10 * time.Second, Address: "127.0.0.1:7421", Message: "the node is stopping"}}},
	{"distance", OpDistance, 3, &distanceBody{Distance{Microseconds: 50_000}}},
	{"announce", OpAnnounce, 3, &announceBody{Announce{Sequence: 42, RecordBytes: 2_000_000, BodyBytes: 2_000_041}}},
	{"continue", OpContinue, 3, &emptyBody{}},
	{"topology_record_limit", OpTopology, 1, &topologyBody{Topology{Version: 5, MapVersion: 12,
		Streams: []StreamInfo{{ID: 5, Name: "a", MapVersion: 8, Replicas: 1, Subjects: []string{"a"}, RecordLimit: MaxRecord}}}}},
	{"health", OpHealth, 0, &healthBody{Health{Sick: []SickNode{{ID: 2, Hangs: true}}}}},
	{"rates", OpRates, 0, &ratesBody{Rates{Bytes: 1 << 20, Records: 100}}},
	{"error", OpError, 3, &errorBody{Error{
		Code: CodeSequenceGap, Bits: ErrorRetriable | ErrorOneBatch, RetryAfter: 5 * time.Millisecond,
		Sequence: 44, Value: 42, Message: "resend from 42",
	}}},
	{"error_about", OpError, 3, &errorBody{Error{
		Code: CodeOffsetRange, Bits: ErrorEndsCorr | ErrorHasAbout, Value: 42, Message: "too far",
		Stream: "pay", HasPartition: true, Subject: "pay.>", Consumer: "bill", Detail: DetailBeyondEnd,
	}}},
	{"error_records", OpError, 3, &errorBody{Error{
		Code: CodeSourceFinished, Bits: ErrorOneBatch, Sequence: 40, Value: 41, Message: "late", Records: Bitmap([]uint32{0}),
	}}},
	{"ok", OpOK, 3, &emptyBody{}},
	{"metadata", OpMetadata, 1, metadata},
	{"metadata_watch", OpMetadata, 1, &metadataBody{Metadata{Select: SelectFilter, Name: "orders.>", Watch: true}, 1}},
	{"topology", OpTopology, 1, topology},
	{"topology_replicas", OpTopology, 1, &topologyBody{Topology{
		Version: 1, MapVersion: 12,
		Nodes: []NodeInfo{{ID: 1, Address: "10.0.0.1:7420", Bits: NodeSelf}, {ID: 2, Address: "10.0.0.2:7420"}},
		Streams: []StreamInfo{{
			ID: 5, Name: "orders", MapVersion: 8, Created: newYear, Replicas: 2, Subjects: []string{"orders"},
			Partitions: []PartitionInfo{{Leader: 2, Epoch: 7, Start: 100, HighWatermark: 1140, Bytes: 65536, Replicas: NodeListOf(1, 2)}},
		}},
	}}},
	{"topology_skipped", OpTopology, 1, &topologyBody{Topology{Version: 2, MapVersion: 12, Streams: []StreamInfo{{
		ID: 5, Name: "a", MapVersion: 8, Replicas: 1, Subjects: []string{"a"},
		Partitions: []PartitionInfo{{Leader: 2, Epoch: 7, HighWatermark: 100, Replicas: NodeListOf(2), Skipped: 10}},
	}}}}},
	{"topology_zones", OpTopology, 1, &topologyBody{Topology{Version: 3, MapVersion: 12,
		Nodes: []NodeInfo{{ID: 2, Address: "b:1", Bits: NodeSelf, Zone: "eu"}}}}},
	{"topology_last_time", OpTopology, 1, &topologyBody{Topology{Version: 4, MapVersion: 12, Streams: []StreamInfo{{
		ID: 5, Name: "a", MapVersion: 8, Replicas: 1, Subjects: []string{"a"},
		Partitions: []PartitionInfo{{Leader: 2, Epoch: 7, HighWatermark: 100, Replicas: NodeListOf(2), LastTime: 1000}},
	}}}}},
	{"stream_create", OpCreate, 2, &createBody{CreateStream{
		Name: "orders", Partitions: 4, Replicas: 3,
		Retention: Retention{MaxAge: time.Hour, MaxBytes: 1 << 30, MaxRecords: 1_000_000}, Subjects: []string{"orders.*"},
	}}},
	{"stream_create_latest", OpCreate, 2, &createLatestBody{createBody{CreateStream{Name: "users", Partitions: 1, Replicas: 3, KeepLatest: 1}}}},
	{"stream_delete", OpDelete, 2, &deleteBody{DeleteStream{Name: "orders", Purge: true}}},
	{"open", OpOpen, 3, open},
	{"opened", OpOpened, 3, opened},
	{"publish", OpPublish, 3, &publishBody{sixteen}},
	{"publish_conditions", OpPublish, 3, &conditionalBody{oneSubject, Conditions{
		Skipped: 3, AtOffset: true, Offset: 1140, IDs: append(bytes.Clone(invoice[:]), make([]byte, IDBytes)...),
	}, 1}},
	{"publish_key", OpPublish, 3, &conditionalBody{account, Conditions{Key: KeyAt, Offset: 1140, IDs: []byte{}}, 2}},
	{"publish_result", OpPublish, 3, &conditionalBody{oneSubject, result, 3}},
	{"publish_import", OpPublish, 3, &conditionalBody{sixteen, Conditions{
		Sources: []Source{nightly}, Origins: []Origin{{1, 1000, 0x0123456789abcdef}}, IDs: idsOf("nightly/1000/81985529216486895"),
	}, 3}},
	{"import", OpImport, 8, &importBody{Import{Stream: 5, Source: nightly, Finished: 1000, Digest: unhex("d16e5701")}}},
	{"imported", OpImported, 8, &importedBody{Imported{
		Finished: 1000, Digest: unhex("d16e5701"), Records: []ImportedRecord{{1000, 0x0123456789abcdef}, {1002, 7}},
	}}},
	{"ack", OpAck, 3, &ackBody{sixteenAck}},
	{"duplicates", OpDups, 3, &dupsBody{Duplicates{Quorum: 2, Voters: 3, Sequence: 40, Records: []Duplicate{{Index: 0, Offset: 1120}}}}},
	{"close", OpClose, 3, &emptyBody{}},
	{"fetch", OpFetch, 4, &fetchBody{
		Stream: 5, Start: Start{FromOffset, 1140}, MaxBytes: 256 << 10, MaxWait: 500 * time.Millisecond, Read: ReadMinOffset, MinOffset: 1140}},
	{"fetch_newest", OpFetch, 4, &fetchBody{version: 3,
		Stream: 5, MaxBytes: 256 << 10, Read: ReadLinearizable, Filter: "users", Newest: true, KeysOnly: true}},
	{"fetch_filtered", OpFetch, 4, &fetchBody{version: 1,
		Stream: 5, Start: Start{FromOffset, 1140}, MaxBytes: 256 << 10, Filter: "orders.new"}},
	{"fetch_history", OpFetch, 4, &fetchBody{version: 4, Stream: 5, Read: ReadLinearizable, Latest: 64, Key: "4711", Below: 1140}},
	{"fetch_page", OpFetch, 4, &fetchBody{version: 5, Stream: 5, Start: Start{From: FromOffset, Value: 1140}, MaxBytes: 1 << 18, PageBytes: 8 << 20}},
	{"fetch_latest", OpFetch, 4, &fetchBody{version: 2, Stream: 5, Read: ReadLinearizable, Latest: 1, Key: "4711"}},
	{"records", OpRecords, 4, &recordsBody{
		Header: RecordsHeader{Stream: 5, LogStart: 100, HighWatermark: 1145, First: 1140, Next: 1145},
		Runs: []run{
			{Base: 1140, Epoch: 7, Time: newYear + 12, Batches: []batch{oneSubject}},
			{Base: 1142, Epoch: 7, Time: newYear + 14, Batches: []batch{filtered}},
		},
	}},
	{"subscribe", OpSub, 6, &subBody{
		Filter: "orders.>", Start: Start{From: FromFirst}, Credit: 1 << 20, Positions: []Position{{5, 0, 1142}}}},
	{"subscribe_partitions", OpSub, 7, &subBody{version: 1,
		Filter: "orders.>", Start: Start{From: FromFirst}, Credit: 1 << 20, Positions: []Position{{5, 1, 730}},
		Partitions: []PartitionRef{{5, 1}, {5, 2}}}},
	{"subscribe_bucket", OpSub, 6, &subBody{version: 2,
		Filter: "users", Start: Start{From: FromFirst}, Credit: 1 << 20, Positions: []Position{{5, 0, 730}}, Bucket: true, Age: time.Minute}},
	{"removals", OpRemovals, 6, &removalsBody{Removals{Stream: 5, Revision: 0x0123456789abcdef, LogStart: 100}}},
	{"fetch_tombstones", OpFetch, 4, &fetchBody{version: 6,
		Stream: 5, Start: Start{FromOffset, 1140}, MaxBytes: 256 << 10, Tombstones: true, Age: time.Minute}},
	{"fetch_bucket", OpFetch, 4, &fetchBody{version: 3,
		Stream: 5, MaxBytes: 256 << 10, Read: ReadLinearizable, Filter: "users", Newest: true, KeysOnly: true, Bucket: true}},
	{"credit", OpCredit, 6, &creditBody{Bytes: 262144}},
	{"credit_in_flight", OpCredit, 6, &creditBody{version: 1, Bytes: 262144, MaxInFlight: 400}},
	{"credit_budget", OpCredit, 6, &creditBody{version: 3, Budget: 1 << 20}},
	{"credit_on_demand", OpCredit, 6, &creditBody{version: 2, OnDemand: true, Records: 10}},
	{"unsubscribe", OpUnsub, 6, &emptyBody{}},
	{"consumed", OpConsumed, 6, &consumedBody{Stream: 5, Offset: 1142, Count: 3, Outcome: OutcomeRetry, Delay: time.Second}},
	{"consumed_reason", OpConsumed, 6, &consumedBody{version: 1, Stream: 5, Offset: 1142, Count: 1, Outcome: OutcomeReject, Reason: "no such customer"}},
	{"consume", OpConsume, 5, consume},
	{"consume_queue", OpConsume, 6, &consumeBody{Consume{
		Stream: 5, Consumer: "workers", Member: "host-1/4712", Config: ConsumerConfig{
			Kind: KindQueue, Filters: []string{"orders.new", "orders.paid"}, AckWait: 30 * time.Second, MaxDeliveries: 5,
			Backoff: []time.Duration{time.Second, time.Minute}, DeadLetter: "dead.orders",
		},
		Start: Start{From: FromNext}, Credit: 1 << 20, MaxInFlight: 100, Session: 10 * time.Second,
	}}},
	{"consume_keep", OpConsume, 6, &consumeKeepBody{consumeBody{Consume{
		Stream: 5, Consumer: "workers", Member: "a", Config: ConsumerConfig{Kind: KindQueue, Filters: []string{"jobs"}, MaxDeliveries: 5},
		MaxInFlight: 1, Keep: SettingAckWait | SettingBackoff | SettingDeadLetter | SettingExpire,
	}}}},
	{"consume_again", OpConsume, 6, &consumeJoinBody{consumeBody{Consume{
		Stream: 5, Consumer: "workers", Member: "a", Config: ConsumerConfig{Kind: KindQueue, Filters: []string{"jobs"}, MaxDeliveries: 5},
		MaxInFlight: 1, Join: JoinAgain, Committed: 41, Time: 1767225600000, ID: 7, Revision: 9,
		Claims: Claims{Ticket: 99, Time: 1767225600000, Jobs: []Claim{
			{OffsetRange{41, 2}, 0, 0, 0}, {OffsetRange{44, 1}, 1, time.Second, KeyHash([]byte("a"))}}},
	}}}},
	{"stored", OpStored, 6, &storedBody{Stored{Config: ConsumerConfig{Kind: KindQueue, Filters: []string{"jobs"}, MaxDeliveries: 5}, Committed: 41, Time: 1767225600000, ID: 7, Revision: 9}, 0}},
	{"stored_generation", OpStored, 6, &storedBody{version: 1,
		Config:    ConsumerConfig{Kind: KindQueue, Filters: []string{"jobs"}, MaxDeliveries: 5},
		Committed: 41, Time: newYear, ID: 7, Revision: 9, Generation: 300}},
	{"claimed", OpClaimed, 6, &claimedBody{Claimed{Ticket: 99, Generation: 2, Refused: []OffsetRange{{44, 1}}}}},
	{"poll", OpPoll, 6, &pollBody{Poll{Number: 3}}},
	{"paused", OpPaused, 6, &pausedBody{Paused{Paused: true}}},
	{"consume_member", OpConsume, 5, &consumeFullBody{consumeBody{Consume{
		Stream: 5, Consumer: "billing", Member: "a", Config: ConsumerConfig{Kind: KindPositions, Filters: []string{"jobs"}},
		Credit: 4096, Rebalance: time.Minute, Shared: true,
	}}}},
	{"lag", OpLag, 7, &lagBody{Lag{Member: 5}}},
	{"backlog", OpBacklog, 7, &backlogBody{Backlog{Committed: 41, HighWatermark: 100, Records: 12, Oldest: 1767225600000}}},
	{"settings", OpSettings, 6, &settingsBody{Settings{AckWait: 30 * time.Second, MaxDeliveries: 5}}},
	{"deliver", OpDeliver, 6, &deliverBody{Deliveries: 2,
		Header: RecordsHeader{Stream: 5, LogStart: 100, HighWatermark: 1145, First: 1142, Next: 1145},
		Runs:   []run{{Base: 1142, Epoch: 7, Time: newYear + 14, Batches: []batch{filtered}}}}},
	{"settled", OpSettled, 6, &settledBody{Settled{Count: 7}}},
	{"ownership", OpOwner, 5, &ownershipBody{Ownership{Change: OwnershipGranted, Offset: 1140}}},
	{"raft", OpRaft, 8, &raftBody{Raft{Group: 300, Kind: 1, Payload: []byte("...")}}},
	{"batch_one_subject", 0, 0, &publishBody{oneSubject}},
	{"batch_mixed", 0, 0, &publishBody{mixed}},
	{"batch_key_headers", 0, 0, &publishBody{keyed}},
	{"batch_zstd", 0, 0, &publishBody{compressed}},
	{"batch_filtered", 0, 0, &publishBody{filtered}},
}

// version returns the version of the vector's body.
func (v vector) version() uint8 {
	switch b := v.body.(type) {
	case *topologyBody:
		return b.Version
	case *fetchBody:
		return b.version
	case *subBody:
		return b.version
	case *conditionalBody:
		return b.version
	case *metadataBody:
		return b.version
	case *consumedBody:
		return b.version
	case *creditBody:
		return b.version
	case *storedBody:
		return b.version
	case *consumeFullBody:
		return 3
	case *consumeJoinBody:
		return 2
	case *createLatestBody, *consumeKeepBody:
		return 1
	}
	return 0
}

func TestVectors(t *testing.T) {
	covered := map[Op]bool{}
	for _, v := range vectors {
		t.Run(v.name, func(t *testing.T) {
			want := readHex(t, v.name)
			if v.op == 0 {
				checkBatchVector(t, v.body.(*publishBody).batch, want)
				return
			}
			covered[v.op] = true
			if got := v.body.frame(nil, v.op, v.corr); !bytes.Equal(got, want) {
				t.Errorf("encodes to\n%x, the vector is\n%x", got, want)
			}
			f, n, err := Decode(want, DefaultFrameLimit)
			if err != nil || n != len(want) || f.Op != v.op || f.Corr != v.corr || f.Flags != 0 || f.Version != v.version() {
				t.Fatalf("decodes to %+v, %d of %d bytes, %v", f, n, len(want), err)
			}
			if again := f.AppendTo(nil); !bytes.Equal(again, want) {
				t.Errorf("the decoded frame encodes to %x", again)
			}
			got := newBody(v.op, v.version())
			if err := got.Decode(f.Body); err != nil {
				t.Fatal(err)
			}
			if !reflect.DeepEqual(got, v.body) {
				t.Errorf("decodes to\n%+v, want\n%+v", got, v.body)
			}
		})
	}
	for op := range 256 {
		if Op(op).Known() && !covered[Op(op)] {
			t.Errorf("no vector for %s", Op(op))
		}
	}
}

func checkBatchVector(t *testing.T, b batch, want []byte) {
	if got := b.encode(); !bytes.Equal(got, want) {
		t.Errorf("encodes to\n%x, the vector is\n%x", got, want)
	}
	h, err := ParseBatch(want)
	if err != nil {
		t.Fatal(err)
	}
	got, err := readBatch(h)
	if err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(got, b) {
		t.Errorf("decodes to\n%+v, want\n%+v", got, b)
	}
	if b.Attributes&(AttrZstd|AttrFiltered) == 0 {
		if built := build(t, &b); !bytes.Equal(built, want) {
			t.Errorf("the builder makes\n%x, the vector is\n%x", built, want)
		}
	}
}

// build encodes b with the Builder.
func build(t testing.TB, b *batch) []byte {
	t.Helper()
	var builder Builder
	builder.Reset(nil, MaxBatch)
	for _, r := range b.Records {
		var headers []Header
		for _, h := range r.Headers {
			headers = append(headers, Header{[]byte(h[0]), []byte(h[1])})
		}
		subject := b.Subject
		if b.Attributes&AttrMixed != 0 {
			subject = r.Subject
		}
		if err := builder.Append(subject, []byte(r.Key), []byte(r.Value), headers, r.Time); err != nil {
			t.Fatal(err)
		}
	}
	return builder.Finish(b.Sequence, b.Attributes&AttrZstd != 0)
}

// The filtered vector is the result of filtering the mixed one for a reader of orders.new.
func TestFilteredVector(t *testing.T) {
	h, err := ParseBatch(readHex(t, "batch_mixed"))
	if err != nil {
		t.Fatal(err)
	}
	raw, err := h.Raw(nil)
	if err != nil {
		t.Fatal(err)
	}
	got, err := AppendFiltered(nil, &h, raw, func(r *Record) bool { return Match("orders.new", r.Subject) })
	if want := readHex(t, "batch_filtered"); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%v\n%x, want\n%x", err, got, want)
	}
}

// turn is one message in a dialogue: the bytes that one side sends.
type turn struct {
	fromNode bool
	bytes    []byte
}

func dialogues() map[string][]turn {
	ask := func(b body, op Op, corr uint32) turn { return turn{false, b.frame(nil, op, corr)} }
	answer := func(b body, op Op, corr uint32) turn { return turn{true, b.frame(nil, op, corr)} }
	first := turn{false, hello.frame([]byte(Magic), OpHello, 0)}
	one := batch{Sequence: 0, BaseTime: newYear, Subject: "orders",
		Records: []record{{Time: newYear, Value: "0123456789abcdef"}}}
	return map[string][]turn{
		"dialogue_producer": {
			first, answer(welcome, OpWelcome, 0),
			ask(metadata, OpMetadata, 1), answer(topology, OpTopology, 1),
			ask(open, OpOpen, 2), answer(opened, OpOpened, 2),
			ask(&publishBody{one}, OpPublish, 2),
			answer(&ackBody{Ack{Quorum: 1, Voters: 1, Sequence: 0, Count: 1, Offset: 1140, Epoch: 7}}, OpAck, 2),
			ask(&emptyBody{}, OpClose, 2), answer(&emptyBody{}, OpOK, 2),
		},
		"dialogue_consumer": {
			first, answer(welcome, OpWelcome, 0),
			ask(&subBody{Filter: "orders", Start: Start{From: FromOffset, Value: 1140}, Credit: 1 << 20}, OpSub, 1),
			answer(&emptyBody{}, OpOK, 1),
			answer(&recordsBody{
				Header: RecordsHeader{Stream: 5, LogStart: 100, HighWatermark: 1141, First: 1140, Next: 1141},
				Runs:   []run{{Base: 1140, Epoch: 7, Time: newYear + 2, Batches: []batch{one}}},
			}, OpRecords, 1),
			ask(&creditBody{Bytes: 84}, OpCredit, 1),
			ask(&emptyBody{}, OpUnsub, 1), answer(&emptyBody{}, OpOK, 1),
		},
	}
}

func TestDialogues(t *testing.T) {
	for name, want := range dialogues() {
		got := readDialogue(t, name)
		if len(got) != len(want) {
			t.Errorf("%s: %d turns, want %d", name, len(got), len(want))
			continue
		}
		for i := range want {
			if !reflect.DeepEqual(got[i], want[i]) {
				t.Errorf("%s, turn %d is\n%v %x, want\n%v %x", name, i+1, got[i].fromNode, got[i].bytes, want[i].fromNode, want[i].bytes)
			}
		}
	}
}

// The consumer's CREDIT must have the size of the RECORDS frame.
func TestDialogueCredit(t *testing.T) {
	turns := dialogues()["dialogue_consumer"]
	var credit Credit
	f, _, err := Decode(turns[5].bytes, DefaultFrameLimit)
	if err != nil || credit.Decode(f.Body) != nil || credit.Bytes != uint64(len(turns[4].bytes)) {
		t.Errorf("credit of %d bytes for a frame of %d (%v)", credit.Bytes, len(turns[4].bytes), err)
	}
}

// The document prints every vector exactly as its file has it. It links to the dialogues, and lists their frames in a table.
func TestDocumentPrintsVectors(t *testing.T) {
	doc, err := os.ReadFile(document)
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob("testdata/*.hex")
	if err != nil || len(files) != len(vectors)+len(dialogues()) {
		t.Errorf("%d files for %d vectors and %d dialogues (%v)", len(files), len(vectors), len(dialogues()), err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		want := "```\n" + string(text) + "```\n"
		if name := strings.TrimSuffix(filepath.Base(file), ".hex"); dialogues()[name] != nil {
			want = dialogueTable(t, name, string(text))
		}
		if !bytes.Contains(doc, []byte(want)) {
			t.Errorf("%s does not print %s; it must contain\n%s", document, file, want)
		}
	}
}

// dialogueTable returns the link and the table that the document must have for a dialogue. The meaning of a frame is the comment
// beside its > or <.
func dialogueTable(t *testing.T, name, text string) string {
	t.Helper()
	meanings := regexp.MustCompile("(?m)^[<>] +# (.*)$").FindAllStringSubmatch(text, -1)
	turns := readDialogue(t, name)
	if len(meanings) != len(turns) {
		t.Fatalf("%s: %d comments for %d frames", name, len(meanings), len(turns))
	}
	table := fmt.Sprintf("[%s.hex](../proto/wire/testdata/%[1]s.hex):\n\n| sent by | frame | meaning |\n|---|---|---|\n", name)
	for i, turn := range turns {
		side := "client"
		if turn.fromNode {
			side = "node"
		}
		f, _, err := Decode(bytes.TrimPrefix(turn.bytes, []byte(Magic)), DefaultFrameLimit)
		if err != nil {
			t.Fatalf("%s, frame %d: %v", name, i+1, err)
		}
		table += fmt.Sprintf("| %s | %s | %s |\n", side, f.Op, meanings[i][1])
	}
	return table + "\n"
}

// readHex reads a vector. Two hex digits are a byte, and # begins a comment.
func readHex(t testing.TB, name string) []byte {
	t.Helper()
	var out []byte
	for _, turn := range readDialogue(t, name) {
		out = append(out, turn.bytes...)
	}
	return out
}

// readDialogue reads a dialogue. > begins a message of the client, and < one of the node.
func readDialogue(t testing.TB, name string) (turns []turn) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name+".hex"))
	if err != nil {
		t.Fatal(err)
	}
	turns = []turn{{}}
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		for field := range strings.FieldsSeq(line) {
			if field == ">" || field == "<" {
				turns = append(turns, turn{fromNode: field == "<"})
				continue
			}
			last := &turns[len(turns)-1]
			last.bytes = append(last.bytes, unhex(field)...)
		}
	}
	if len(turns[0].bytes) == 0 {
		turns = turns[1:]
	}
	return turns
}

func unhex(s string) []byte {
	b, err := hex.DecodeString(s)
	if err != nil {
		panic(fmt.Sprintf("%q: %v", s, err))
	}
	return b
}
