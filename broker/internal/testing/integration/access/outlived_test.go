//go:build sim

package access_test

import (
	"cmp"
	"encoding/binary"
	"hash/crc32"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/base/memory"
	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// In these tests a request arrives with a valid token, and waits in the node until the token has expired. The same request then
// succeeds with a new token.

// pastExpiry is a wait that outlasts a brief token.
const pastExpiry = brief + time.Second

// renewingKafka returns the first node, as seen by a client that gets a new brief token between requests when it needs one.
func (f *federation) renewingKafka() *kgo.Broker {
	k := f.kafka(func() string { return f.Token("ann", brief, "web") }, kgo.ProduceRequestTimeout(2*brief))
	f.t.Cleanup(k.Close)
	return k.SeedBrokers()[0]
}

// storeLarge creates the key-value store large with one record, so large that its readers must wait for room in a memory.Line.
func (f *federation) storeLarge() {
	n := f.nodes[0]
	AddRules(f.t, n, Allow("corp:group:web", auth.RightRead, "large.**"))
	CreateOn(f.t, n, catalog.StreamSpec{Name: "large", Subjects: []string{"large"}, KeepLatest: 1, RecordLimit: wire.MaxRecord})
	c, err := client.Connect(f.t.Context(), n.Addr().String(), client.WithCertificates(f.admin))
	if err == nil {
		defer c.Close()
		_, err = c.Publish(Short(f.t), client.Message{Subject: "large", Key: []byte("k"), Value: make([]byte, 2*memory.LargeBytes)})
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

// fillPastExpiry takes all memory of a line for pastExpiry. A request must be waiting for it by then.
func fillPastExpiry(t *testing.T, line *memory.Line) {
	all := line.Hold(int(line.Limit()))
	timer := time.AfterFunc(pastExpiry, func() {
		if !line.Crowded() {
			t.Error("no request waits for the memory")
		}
		all.Release()
	})
	t.Cleanup(func() { timer.Stop() })
}

// produceKafka sends one batch of empty records to orders. It does not retry.
func produceKafka(t *testing.T, to *kgo.Broker, records int32) kmsg.ProduceResponseTopicPartition {
	t.Helper()
	b := kmsg.RecordBatch{Magic: 2, NumRecords: records, LastOffsetDelta: records - 1, ProducerID: -1, ProducerEpoch: -1, FirstSequence: -1}
	for i := range records {
		r := kmsg.Record{OffsetDelta: i}
		r.Length = int32(len(r.AppendTo(nil)) - 1)
		b.Records = r.AppendTo(b.Records)
	}
	sealed := b.AppendTo(nil)
	binary.BigEndian.PutUint32(sealed[8:], uint32(len(sealed)-12))
	binary.BigEndian.PutUint32(sealed[17:], crc32.Checksum(sealed[21:], crc32.MakeTable(crc32.Castagnoli)))
	request := kmsg.ProduceRequest{Acks: -1, TimeoutMillis: int32(2 * brief / time.Millisecond),
		Topics: []kmsg.ProduceRequestTopic{{Topic: "orders", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: sealed}}}}}
	got, err := request.RequestWith(Short(t), to)
	if err != nil {
		t.Fatal(err)
	}
	return got.Topics[0].Partitions[0]
}

// fetchKafka fetches a topic from its start, and returns the size of the batches. An error would reach the application, so it fails the test.
func fetchKafka(t *testing.T, from *kgo.Broker, topic string) int {
	t.Helper()
	partition, request := kmsg.NewFetchRequestTopicPartition(), kmsg.NewPtrFetchRequest()
	partition.PartitionMaxBytes, request.MaxWaitMillis = wire.MaxBatch, int32(2*brief/time.Millisecond)
	request.Topics = []kmsg.FetchRequestTopic{{Topic: topic, Partitions: []kmsg.FetchRequestTopicPartition{partition}}}
	got, err := request.RequestWith(Short(t), from)
	if err != nil {
		t.Fatal(err)
	}
	told := got.Topics[0].Partitions[0]
	if err := kerr.ErrorForCode(cmp.Or(got.ErrorCode, told.ErrorCode)); err != nil {
		t.Fatal(err)
	}
	return len(told.RecordBatches)
}

func TestThrottledKafkaBatchOutlastsItsToken(t *testing.T) {
	f := federate(t, 1)
	if err := f.nodes[0].Catalog.SetQuota(t.Context(), auth.Quota{Who: "corp:ann", Limits: auth.Amounts{auth.PublishRecords: 1}}); err != nil {
		t.Fatal(err)
	}
	k := f.renewingKafka()
	const first = 15 // records, which use up the quota of about as many seconds
	if told := produceKafka(t, k, first); told.ErrorCode != 0 {
		t.Fatalf("the first batch gets %+v", told)
	}
	told := produceKafka(t, k, 1)
	if err := kerr.ErrorForCode(told.ErrorCode); !kerr.IsRetriable(err) {
		t.Errorf("after the expiry, the batch gets %v and offset %d; want a retriable error", err, told.BaseOffset)
	} else if !strings.Contains(*told.ErrorMessage, "token has expired") {
		t.Errorf("the batch is refused for another reason: %s", *told.ErrorMessage)
	}
	if told := produceKafka(t, k, 1); told.ErrorCode != 0 || told.BaseOffset != first {
		t.Errorf("with a new token, the batch gets code %d and offset %d; want offset %d", told.ErrorCode, told.BaseOffset, first)
	}
}

// This Fetch waits for memory. TestKafkaGroupOutlastsItsTokens covers one that waits for a new record.
func TestLargeKafkaFetchOutlastsItsToken(t *testing.T) {
	f := federate(t, 1)
	f.storeLarge()
	k := f.renewingKafka()
	fillPastExpiry(t, &f.nodes[0].Memory.LargeTransit)
	if size := fetchKafka(t, k, "large"); size > 0 {
		t.Errorf("after the expiry, the fetch gets %d bytes", size)
	}
	if fetchKafka(t, k, "large") == 0 {
		t.Error("with a new token, the fetch gets no record")
	}
}

// consoleReads are the calls with which the console reads the record of storeLarge, and a field of their answers.
var consoleReads = []struct{ call, request, field string }{
	{"Search", `{"stream": "large", "limit": 1}`, `"record"`},
	{"GetValue", `{"stream": "large", "key": "aw=="}`, `"entry"`},
	{"GetHistory", `{"stream": "large", "key": "aw=="}`, `"revision"`},
}

// console makes a call of the console as ann. The token counts, not the certificate.
func (f *federation) console(call, request string) (int, string) {
	dir, err := creds.Open(f.admin, creds.Client)
	if err != nil {
		f.t.Fatal(err)
	}
	m := Matrix{T: f.t, Node: f.nodes[0], Certs: map[Role]*creds.Dir{Administrator: dir}}
	status, answer, _ := m.Browse(Administrator).Do(http.MethodPost, "/console/api/"+call, request, "Authorization", "Bearer "+f.Token("ann", brief, "web"))
	return status, answer
}

func TestConsoleReadOutlastsItsToken(t *testing.T) {
	f := federate(t, 1)
	f.storeLarge()
	for _, r := range consoleReads {
		fillPastExpiry(t, &f.nodes[0].Memory.LargeOut)
		if status, answer := f.console(r.call, r.request); status != http.StatusUnauthorized || !strings.Contains(answer, "expired during the call") {
			t.Errorf("after the expiry, %s gets %d %.200s", r.call, status, answer)
		}
		if status, answer := f.console(r.call, r.request); status != http.StatusOK || !strings.Contains(answer, r.field) {
			t.Errorf("with a new token, %s gets %d %.200s", r.call, status, answer)
		}
	}
}

// The node's own client for ann is refused during the shut-out, and then waits 10 seconds before its next attempt.
func TestShutOutEndsAtOnce(t *testing.T) {
	f := federate(t, 1)
	f.storeLarge()
	want := func(status int) {
		t.Helper()
		if got, answer := f.console(consoleReads[0].call, consoleReads[0].request); got != status {
			t.Fatalf("got %d %.200s, want %d", got, answer, status)
		}
	}
	want(http.StatusOK)
	added := AddRules(t, f.nodes[0], auth.Rule{Effect: auth.Deny, Who: "corp:ann", Rights: []auth.Right{auth.RightAdmin}, Subject: ">"})
	<-time.After(3 * time.Second)
	want(http.StatusUnauthorized)
	if _, err := f.nodes[0].Catalog.RemoveRules(t.Context(), []uint64{added[0].ID}); err != nil {
		t.Fatal(err)
	}
	want(http.StatusOK)
}

func TestConsoleReadsCountInTheQuota(t *testing.T) {
	f := federate(t, 1)
	f.storeLarge()
	if err := f.nodes[0].Catalog.SetQuota(t.Context(), auth.Quota{Who: "corp:ann", Limits: auth.Amounts{auth.ReadRecords: 1}}); err != nil {
		t.Fatal(err)
	}
	for _, r := range consoleReads {
		began := time.Now()
		for range 10 {
			if status, answer := f.console(r.call, r.request); status != http.StatusOK {
				t.Fatalf("%s gets %d %.200s", r.call, status, answer)
			}
		}
		if took := time.Since(began); took < 5*time.Second {
			t.Errorf("%s reads 10 records in %v", r.call, took)
		}
	}
}
