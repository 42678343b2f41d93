package records_test

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"

	. "github.com/tidewire/tidewire/broker/internal/testing/nodetest"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

var nightly = &logv1.Import{Name: "nightly", Subject: "ledger"}

// line returns a message of the import nightly.
func line(sequence uint64, value string) *logv1.Message {
	hash := sha256.Sum256([]byte(value))
	origin := &logv1.Origin{Source: nightly, Sequence: sequence, Tag: hash[:8]}
	return &logv1.Message{Subject: "ledger", Value: []byte(value), Origin: origin}
}

func (b *books) getImport(source *logv1.Import) (all []*logv1.GetImportResponse, _ error) {
	call, err := b.GetImport(Short(b.t), &logv1.GetImportRequest{Source: source})
	for err == nil {
		var r *logv1.GetImportResponse
		r, err = call.Recv()
		if err == nil {
			all = append(all, r)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return all, err
}

// finish calls FinishImport, and checks its answer.
func (b *books) finish(finished uint64, digest string, wantFinished uint64, wantDigest string) {
	b.t.Helper()
	r := &logv1.FinishImportRequest{Source: nightly, StreamId: b.ledger.ID, Finished: finished, Digest: []byte(digest)}
	got, err := b.FinishImport(Short(b.t), r)
	if err != nil || got.Finished != wantFinished || string(got.Digest) != wantDigest {
		b.t.Fatalf("got %v, %v; want %d with %q", got, err, wantFinished, wantDigest)
	}
}

// An import with a missing line continues after the id window, and other data under its name are refused.
func TestImportContinues(t *testing.T) {
	t.Parallel()
	b := startBooks(t, 1)
	b.store([]bool{false, false, false}, line(0, "a"), line(1, "b"), line(3, "d"))
	b.finish(2, "ab", 2, "ab")
	b.passWindow()

	got, err := b.getImport(nightly)
	if err != nil || len(got) != 1 || got[0].Finished != 2 || string(got[0].Digest) != "ab" || len(got[0].Unfinished) != 1 {
		t.Fatalf("%v, %v", got, err)
	}
	if stored := got[0].Unfinished[0]; stored.Sequence != 3 || !slices.Equal(stored.Tag, line(3, "d").Origin.Tag) {
		t.Errorf("the unfinished message is %v", stored)
	}
	_, err = produce(t, b, line(3, "other"))
	wantRefusal(t, err, codes.FailedPrecondition, wire.CodeSourceConflict)
	_, err = produce(t, b, line(1, "other"))
	wantRefusal(t, err, codes.FailedPrecondition, wire.CodeSourceFinished)

	checked := line(1, "b")
	checked.Origin.SkipFinished = true
	if ack, err := produce(t, b, checked); err != nil || !ack.Skipped || !ack.Duplicate {
		t.Errorf("with skip_finished: %v, %v", ack, err)
	}
	b.store([]bool{true, false, true, false}, checked, line(2, "c"), line(3, "d"), line(4, "e"))
	b.want("a", "b", "d", "c", "e")

	b.finish(5, "abcde", 5, "abcde")
	b.finish(5, "other", 5, "abcde")
	b.finish(2, "ab", 5, "abcde")
}

// The calls cover all partitions, also those with more messages than one response lists, or with none.
func TestImportInPartitions(t *testing.T) {
	t.Parallel()
	const partitions, count = 3, 2500
	b := startBooks(t, partitions)
	var lines []*logv1.Message
	for i := range uint64(count) {
		m := line(i, fmt.Sprint(i))
		m.Key = []byte([]string{"orders", "a"}[i%2]) // in the partitions 2 and 0
		lines = append(lines, m)
	}
	b.store(make([]bool, count), lines...)
	check := func(finished uint64) {
		t.Helper()
		all, err := b.getImport(nightly)
		var described []uint32
		listed := uint64(0)
		for _, r := range all {
			described = append(described, r.Partition)
			listed += uint64(len(r.Unfinished))
			if r.Finished != finished || r.StreamId != b.ledger.ID {
				t.Errorf("partition %d of stream %d has finished %d, want %d", r.Partition, r.StreamId, r.Finished, finished)
			}
		}
		if err != nil || listed != count-finished || !slices.Equal(slices.Compact(described), []uint32{0, 1, 2}) {
			t.Errorf("%d messages in the partitions %v, %v", listed, described, err)
		}
	}
	check(0)
	b.finish(2000, "digest", 2000, "digest")
	check(2000)
}

func TestImportRefuses(t *testing.T) {
	t.Parallel()
	b := startBooks(t, 1)
	for field, r := range map[string]*logv1.FinishImportRequest{
		"stream_id":      {Source: nightly, Finished: 1, Digest: []byte("d")},
		"source.name":    {StreamId: 1, Finished: 1, Digest: []byte("d")},
		"source.subject": {Source: &logv1.Import{Name: "a", Subject: "ledger.*"}, StreamId: 1, Finished: 1, Digest: []byte("d")},
		"finished":       {Source: nightly, Digest: []byte("d")},
		"digest":         {Source: nightly, Finished: 1, Digest: make([]byte, wire.MaxDigest+1)},
	} {
		if _, err := b.FinishImport(Short(t), r); fieldOf(err) != field {
			t.Errorf("want an error about %s: %v", field, err)
		}
	}
	_, err := b.getImport(&logv1.Import{Name: "a", Subject: "absent"})
	wantRefusal(t, err, codes.NotFound, wire.CodeUnknownStream)

	// A stream that was created again lacks the messages, so it must not take them for finished.
	_, err = b.FinishImport(Short(t), &logv1.FinishImportRequest{Source: nightly, StreamId: b.ledger.ID + 1, Finished: 1, Digest: []byte("d")})
	wantRefusal(t, err, codes.NotFound, wire.CodeUnknownStream)
	b.store([]bool{false}, line(0, "a"))

	elsewhere := line(0, "a")
	elsewhere.Subject = "jobs"
	_, err = produce(t, b, elsewhere)
	wantRefusal(t, err, codes.InvalidArgument, wire.CodeSubjectMismatch)
}
