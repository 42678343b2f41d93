//go:build !race

package impact

import (
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestBeyond(t *testing.T) {
	p := &adminv1.Partition{StartOffset: 100, HighWatermark: 1100, Bytes: 50_000}
	for _, x := range []struct {
		keep           *adminv1.Retention
		young          uint64
		records, bytes uint64
	}{
		{&adminv1.Retention{}, 100, 0, 0},
		{&adminv1.Retention{MaxRecords: 1000, MaxBytes: 50_000}, 100, 0, 0},
		{&adminv1.Retention{MaxRecords: 400}, 100, 600, 30_000},
		{&adminv1.Retention{MaxBytes: 500}, 100, 990, 49_500},
		{&adminv1.Retention{MaxAge: durationpb.New(time.Hour)}, 350, 250, 12_500},
		{&adminv1.Retention{MaxRecords: 400, MaxBytes: 40_000}, 1100, 1000, 50_000},
	} {
		if records, bytes := overLimits(p, x.keep, x.young); records != x.records || bytes != x.bytes {
			t.Errorf("%v, young from %d: %d records, %d bytes; want %d, %d", x.keep, x.young, records, bytes, x.records, x.bytes)
		}
	}
	if records, bytes := overLimits(&adminv1.Partition{StartOffset: 5, HighWatermark: 5, Bytes: 10}, &adminv1.Retention{MaxBytes: 1}, 5); records+bytes != 0 {
		t.Errorf("an empty partition loses %d records, %d bytes", records, bytes)
	}
	if got := (&Loss{unknown: true}).Text("logs"); !strings.Contains(got, "may permanently delete records") {
		t.Errorf("a stream that does not answer: %s", got)
	}
}

func TestBeyondCountsTieredBytes(t *testing.T) {
	p := &adminv1.Partition{HighWatermark: 1000, Bytes: 1000, ArchivedBytes: 99_000}
	if records, bytes := overLimits(p, &adminv1.Retention{MaxBytes: 10_000}, 0); records != 900 || bytes != 90_000 {
		t.Errorf("%d records, %d bytes; want 900, 90000", records, bytes)
	}
}

// What a change of a stream's partitions and replicas means is said before the question.
func TestSpreadText(t *testing.T) {
	now := &adminv1.Stream{Name: "orders", Partitions: 4, Replicas: 3}
	for _, x := range []struct {
		next       *adminv1.Stream
		paths      string
		hasRecords bool
		danger     bool
		words      string
	}{
		{&adminv1.Stream{Replicas: 5}, "replicas", true, false, "5 replicas of each partition instead of 3: the nodes copy 8 replicas (2.00 KiB)"},
		{&adminv1.Stream{Replicas: 3}, "replicas", true, false, "already asks for 3 replicas"},
		{&adminv1.Stream{Partitions: 4}, "partitions", true, false, "already has 4 partitions"},
		{&adminv1.Stream{Replicas: 1}, "replicas", true, true, "on one disk"},
		{&adminv1.Stream{Replicas: 2}, "replicas", true, true, "need both nodes"},
		{&adminv1.Stream{Partitions: 8}, "partitions", true, true, "A key can belong to another partition from now on"},
		{&adminv1.Stream{Partitions: 8}, "partitions", false, false, "8 partitions instead of 4, and can never have fewer again"},
	} {
		if now.PartitionStates = nil; x.hasRecords {
			now.PartitionStates = []*adminv1.Partition{{HighWatermark: 1}}
		}
		got, danger := Spread(now, x.next, &fieldmaskpb.FieldMask{Paths: []string{x.paths}},
			&adminv1.UpdateStreamResponse{Work: &adminv1.Work{Replicas: 8, Bytes: 2048}})
		if danger != x.danger || !strings.Contains(got, x.words) {
			t.Errorf("%+v: %q, dangerous %t", x.next, got, danger)
		}
	}
}

func TestMorePartitionsNameUnfinishedWork(t *testing.T) {
	now := &adminv1.Stream{Name: "ledger", Partitions: 1}
	mask := &fieldmaskpb.FieldMask{Paths: []string{"partitions"}}
	warning := func(work *adminv1.UnfinishedWork) string {
		return Dangers(now, &adminv1.Stream{Partitions: 2}, mask, &adminv1.UpdateStreamResponse{UnfinishedWork: work})
	}
	if got := warning(new(adminv1.UnfinishedWork)); got != "" {
		t.Errorf("without unfinished work: %s", got)
	}
	const want = `stream ledger gets 2 partitions instead of 1, and can never have fewer again
No record is lost, but this work can store one twice, because its repeat may go to another partition:
  consumers with unfinished jobs: billing, mail
  2 consumers with unfinished jobs that you may not see
  1 unfinished import (pub --id)
  any work in the partitions that do not answer
To avoid that, first let the consumers finish these jobs, also the failed ones, and stop their workers; ` +
		"run the imports to their end; wait until all partitions answer.\n"
	got := warning(&adminv1.UnfinishedWork{Consumers: []string{"billing", "mail"}, HiddenConsumers: 2, Imports: 1, Partial: true})
	if got != want {
		t.Errorf("got:\n%swant:\n%s", got, want)
	}
}
