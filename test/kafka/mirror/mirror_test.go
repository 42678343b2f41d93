package mirror

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

var largeBatches = map[string]string{"max.message.bytes": "8000000"}

func TestRecordsStayTheSame(t *testing.T) {
	m := newMoving(t, 3, largeBatches) // partition 2 stays empty
	for _, codec := range []kgo.CompressionCodec{kgo.NoCompression(), kgo.GzipCompression(), kgo.SnappyCompression(), kgo.Lz4Compression(), kgo.ZstdCompression()} {
		m.connect(kgo.ProducerBatchCompression(codec))
		m.produce(numbered(0, "compressed", 100)...)
	}
	m.produce(&kgo.Record{Partition: 1}, &kgo.Record{Partition: 1, Key: []byte{}, Value: []byte{}}, &kgo.Record{Partition: 1, Key: []byte{0, 0xff}},
		&kgo.Record{Partition: 1, Headers: []kgo.RecordHeader{{Key: "b", Value: []byte("1")}, {Key: "null"}, {Key: "empty", Value: []byte{}}, {Key: "b", Value: []byte{0xff}}}})
	m.once("created stream", "copied 504 records", "up to date")
	m.same(504)

	m.produce(&kgo.Record{Partition: 1}, &kgo.Record{Partition: 1, Headers: []kgo.RecordHeader{{Key: "Tidewire-Record-Subject", Value: []byte(m.topic + ".eu")}}})
	m.once("copied 2 records", "permissions on the entire stream must cover "+m.topic+".>")
	m.sameFirst(506)
}

// Each of Kafka's batches is too large for one of Tidewire. Together they are more than the mirror decompresses at a time.
func TestLargeBatches(t *testing.T) {
	m := newMoving(t, 1, largeBatches)
	m.connect(kgo.ProducerBatchCompression(kgo.ZstdCompression()), kgo.ManualFlushing())
	for range 5 {
		for _, r := range numbered(0, strings.Repeat("x", 500_000), 10) {
			m.producer.Produce(m.ctx, r, nil)
		}
		m.must(m.producer.Flush(m.ctx))
	}
	m.once("copied 50 records")
	var want strings.Builder
	for i := range 50 {
		fmt.Fprintf(&want, "%d key %d\n", i, i%10)
	}
	if got := m.ok("sub", m.topic, "--no-follow", "--format", `%o %k\n`); got != want.String() {
		t.Error(got)
	}
}

func TestOnlyCommittedRecords(t *testing.T) {
	m, group := newMoving(t, 1, nil), fmt.Sprint("eager-", topics.Add(1))
	m.begin(numbered(0, "committed", 3)...)(kgo.TryCommit) // offsets 0 to 2, and a marker
	abort := m.begin(numbered(0, "aborted", 2)...)         // 4 and 5
	m.produce(numbered(0, "between", 1)...)                // 6
	abort(kgo.TryAbort)                                    // 7
	commit := m.begin(numbered(0, "open", 2)...)           // 8 and 9
	m.produce(numbered(0, "after", 1)...)                  // 10
	m.commit(group, map[int32]int64{0: 11})                // it reads uncommitted records
	m.once("copied 4 records", "up to 3 records and")
	m.same(4)
	m.hasOffsets(group, map[int32]int64{0: 8})

	commit(kgo.TryCommit) // 11
	m.once("copied 3 records", "up to date")
	m.same(7)
	m.hasOffsets(group, map[int32]int64{0: 11})

	m.begin(numbered(0, "hangs", 1)...)
	m.produce(numbered(0, "acknowledged", 1)...)
	m.ends(m.promote(), 0, "a transaction is open at the source", "missing: up to 2 records")
	if next := m.stream().Partitions[0].Next; next != 12 {
		t.Errorf("the partition ends at %d", next)
	}
}

func TestCompactedTopic(t *testing.T) {
	// Unlike Kafka, kfake applies retention.ms to such a topic, so it must outlast the test.
	m := newMoving(t, 1, map[string]string{"cleanup.policy": "compact", "retention.ms": "3600000"})
	m.produce(numbered(0, "old", 10)...)
	m.produce(&kgo.Record{Key: []byte("key 3"), Value: []byte("new")}, &kgo.Record{Key: []byte("key 9")})
	m.produce(&kgo.Record{Key: []byte("last"), Value: []byte("1")})
	m.kafka.Compact()
	m.once("copied 11 records")
	m.same(11)
	if s := m.stream(); s.KeepLatest != 1 || s.MaxAge != 0 {
		t.Errorf("%+v", s)
	}
	m.produce(&kgo.Record{Key: []byte("key 3"), Value: []byte("newest")}) // the batches that the target has change at the source
	m.produce(&kgo.Record{Key: []byte("other"), Value: []byte("2")})
	m.kafka.Compact()
	m.once("copied 2 records")
	if got := m.ok("kv", "get", m.topic, "key 3"); strings.TrimSpace(got) != "newest" {
		t.Error(got)
	}
}

func TestSettings(t *testing.T) {
	for want, settings := range map[string]map[string]string{
		"3600 5000000 0": {"retention.ms": "3600000", "retention.bytes": "5000000"},
		"0 0 0":          {"retention.ms": "-1", "retention.bytes": "-1"},
		"0 1 0":          {"retention.ms": "9223372036854775807", "retention.bytes": "0"},
		"60 0 1":         {"retention.ms": "60000", "cleanup.policy": "compact,delete"},
	} {
		t.Run(want, func(t *testing.T) {
			m := newMoving(t, 2, settings)
			m.once()
			if s := m.stream(); fmt.Sprint(s.MaxAge, s.MaxBytes, s.KeepLatest) != want || !slices.Equal(s.Subjects, []string{m.topic}) || len(s.Partitions) != 2 {
				t.Errorf("%+v", s)
			}
			_, err := m.admin.AlterTopicConfigs(m.ctx, []kadm.AlterConfig{{Name: "retention.ms", Value: kmsg.StringPtr("7000")}}, m.topic)
			m.must(err)
			m.once("the settings of the stream have changed at the source")
		})
	}
}

// Without limits, only the policy says whether the target accepts DeleteRecords.
func TestCompactDeleteWithoutLimits(t *testing.T) {
	m := newMoving(t, 1, map[string]string{"cleanup.policy": "compact,delete", "retention.ms": "-1"})
	m.ownNode(true) // export reads all streams of a node
	m.once()
	_, err := m.admin.AlterTopicConfigs(m.ctx, []kadm.AlterConfig{{Name: "cleanup.policy", Value: kmsg.StringPtr("compact")}}, m.topic)
	m.must(err)
	m.once("the settings of the stream have changed at the source")
	m.ends(m.promote(), 0)
	m.ends(m.start("export"), 0, "stream "+m.topic+" has cleanup.policy=compact,delete")
}

// The time of a record stays. The stored time, by which a reader seeks, neither goes back nor is in the future.
func TestTimes(t *testing.T) {
	m, now := newMoving(t, 1, map[string]string{"retention.ms": "-1"}), time.Now()
	for _, hours := range []time.Duration{-9, -5, -7, -3, 1000, -1} {
		m.produce(&kgo.Record{Timestamp: now.Add(hours * time.Hour)})
	}
	m.once()
	m.same(6)
	for from, want := range map[string]string{"10h": "012345", "6h": "12345", "4h": "345", "2h": "45", now.Add(time.Hour).UTC().Format(time.RFC3339): ""} {
		if got := m.ok("sub", m.topic, "--no-follow", "--quiet", "--from", from, "--format", "%o"); got != want {
			t.Errorf("from %s: the offsets %q, want %q", from, got, want)
		}
	}
}

// Two mirrors run at once, and one is killed again and again. Meanwhile leaders change, requests fail, and the topic gets a partition.
func TestFollows(t *testing.T) {
	m := newMoving(t, 2, nil)
	m.once()
	steady, count := m.mirror(), 0
	for round := range 6 {
		killed := m.mirror()
		if round == 3 {
			_, err := m.admin.UpdatePartitions(m.ctx, 3, m.topic)
			m.must(err)
			m.connect()
		}
		for partition := range int32(2 + round/3) {
			m.produce(numbered(partition, fmt.Sprint("round ", round), 200)...)
			count += 200
		}
		m.kafka.ShufflePartitionLeaders()
		m.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Fetch}, Err: kerr.KafkaStorageError, When: func(r kmsg.Request) bool { return r.(*kmsg.FetchRequest).MaxBytes == 1<<20 }})
		m.soon("the target has the first partition", func() bool { return m.stream().Partitions[0].Next == int64(round+1)*200 })
		m.must(killed.Process.Kill())
	}
	m.ends(m.promote(), 0, "no record is missing")
	m.ends(steady, 0, "was promoted")
	m.same(count)
}

func TestRecordsThatTheSourceHasDropped(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.produce(numbered(0, "a", 10)...)
	m.must(m.kafka.DeleteRecords(m.topic, 0, 4)) // in the middle of a batch
	if said := m.once("copied 6 records"); strings.Contains(said, "has removed") {
		t.Error(said)
	}
	m.same(6)
	m.produce(numbered(0, "b", 10)...)
	m.must(m.kafka.DeleteRecords(m.topic, 0, 15))
	m.once("copied 5 records", "the source has removed offsets 10 to 14 of partition 0 before the mirror could copy them")

	_, err := m.admin.UpdatePartitions(m.ctx, 2, m.topic)
	m.must(err)
	m.connect()
	m.produce(numbered(1, "c", 3)...)
	m.must(m.kafka.DeleteRecords(m.topic, 1, 2))
	m.once("copied 1 record", "the source has removed offsets 0 to 1 of partition 1")
}

func TestRetentionOfTheTarget(t *testing.T) {
	m := newMoving(t, 1, map[string]string{"retention.ms": "3600000"})
	m.produce(&kgo.Record{Timestamp: time.Now().Add(-2 * time.Hour)})
	m.once("copied 1 record")
	m.soon("the target has dropped the record", func() bool { return m.stream().Partitions[0].First == 1 })
	m.produce(&kgo.Record{})
	m.ends(m.promote(), 0, "the retention of the target has removed all records below offset 1 of partition 0", "no record is missing")
}

func TestSourceIsLost(t *testing.T) {
	m := newMoving(t, 1, nil)
	m.produce(numbered(0, "record", 5)...)
	follower := m.mirror()
	m.soon("the mirror is up to date", func() bool { return strings.Contains(follower.output(), "up to date") })
	m.kafka.Close()
	m.soon("the mirror says why it is behind", func() bool {
		return regexp.MustCompile(`; lag .*; trying again: source: `).MatchString(follower.output())
	})
	m.ends(m.promote(), 0, "it is not known how many records are missing")
	m.ends(follower, 0, "was promoted")
}

func TestAnotherTopic(t *testing.T) {
	// Kafka 2.7 has no ids of topics, so a new topic looks like one that has lost its newest records.
	old := []kfake.Opt{kfake.MaxVersions(kversion.V2_7_0())}
	for words, c := range map[string]struct {
		options []kfake.Opt
		records int
	}{"recreated at the source": {nil, 9}, "partition 0 ends at offset 3 there, and at 6 in the mirror": {old, 3}, "partition 0 has another record at offset 0": {old, 9}} {
		t.Run(words, func(t *testing.T) {
			m, group := newMoving(t, 1, nil, c.options...), fmt.Sprint("group-", topics.Add(1))
			m.begin(numbered(0, "first", 5)...)(kgo.TryCommit) // the last offset has no record
			m.commit(group, map[int32]int64{0: 2})
			m.once("copied 5 records and 1 consumer")
			m.must(m.kafka.DeleteTopic(m.topic))
			m.ends(m.mirror("--once"), 1, "there is no such stream")
			m.must(m.kafka.CreateTopic(m.topic, 1, nil))
			m.connect()
			m.produce(numbered(0, "second", c.records)...)
			m.ends(m.mirror(), 1, "TW-6081", words)
			m.ends(m.promote(), 1, "TW-6081", "was not promoted")
			if next := m.stream().Partitions[0].Next; next != 6 {
				t.Errorf("the partition ends at %d", next)
			}
		})
	}
}

func TestRecordThatDoesNotFit(t *testing.T) {
	header := func(name, value string) *kgo.Record {
		return &kgo.Record{Headers: []kgo.RecordHeader{{Key: name, Value: []byte(value)}}}
	}
	for words, r := range map[string]*kgo.Record{"header name": header("", "x"), "255": header(strings.Repeat("n", 256), "x"),
		"Tidewire-Kafka": header("Tidewire-Kafka", "key"), "subject": header("Tidewire-Record-Subject", "a b")} {
		t.Run(words, func(t *testing.T) {
			m, record := newMoving(t, 1, largeBatches), *r
			m.produce(slices.Concat(numbered(0, "before", 2), []*kgo.Record{&record}, numbered(0, "after", 3))...)
			m.ends(m.mirror(), 1, "the record at offset 2 of partition 0", words, "--oversize DIR")
			m.same(2)
			m.ends(m.promote(), 1, "was not promoted", "the record at offset 2")
			m.ends(m.mirror("--once", "--oversize", t.TempDir()), 0, "copied 3 records", "0-2.json")
		})
	}
}

func TestLimitOfTheTopic(t *testing.T) {
	for given, want := range map[string]int{"1048588": 0, "2000": 2000, "8000000": 8_000_000, "100000000": 16 << 20} {
		t.Run(given, func(t *testing.T) {
			m := newMoving(t, 1, map[string]string{"max.message.bytes": given})
			if m.once(); m.stream().Largest != want {
				t.Errorf("%+v", m.stream())
			}
		})
	}
}

func TestRecordAboveOneMiB(t *testing.T) {
	m := newMoving(t, 1, largeBatches)
	m.produce(slices.Concat(numbered(0, "before", 2), []*kgo.Record{{Value: make([]byte, 1<<20+1)}}, numbered(0, "after", 2))...)
	m.once("copied 5 records")
	m.same(5)
}
