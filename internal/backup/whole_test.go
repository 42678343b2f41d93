package backup

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// TestLostPartIsReadAgain: a new backup does not rely on a part of an older one that the store has lost.
func TestLostPartIsReadAgain(t *testing.T) {
	store, dir := directory(t)
	l := &log{id: 5}
	var m *Manifest
	for range 3 {
		l.publish(t, 10, 100)
		m = must[*Result](t)(create(t, store, l)).Manifest
	}
	if err := os.Remove(filepath.Join(dir, m.Streams[0].Partitions[0].Chunks[1].name(partitionPrefix("c1", 5, 0)))); err != nil {
		t.Fatal(err)
	}
	if got := must[*Result](t)(create(t, store, l)); got.NewRecords != 40 {
		t.Errorf("%d records were read, want 40", got.NewRecords)
	}
	into := &log{id: 1}
	if err := restore(t, store, "", into, time.Time{}); err != nil || !slices.Equal(into.batches(), l.batches()) {
		t.Error("the restored log differs", err)
	}
}

// TestPartIsLostMeanwhile: there is no manifest if a part has gone while the backup ran.
func TestPartIsLostMeanwhile(t *testing.T) {
	store, dir := directory(t)
	l := &log{id: 5}
	l.publish(t, 10, 100)
	must[*Result](t)(create(t, store, l))
	l.publish(t, 10, 100)
	l.fail = func(at uint64) error {
		if at < 20 {
			return nil
		}
		return os.RemoveAll(filepath.Join(dir, recordsPrefix))
	}
	if _, err := create(t, store, l); !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
	if ids := must[[]string](t)(IDs(t.Context(), store)); len(ids) != 1 {
		t.Errorf("there are %d backups", len(ids))
	}
}

// lagging is a replica that lacks all records for its first answers.
type lagging struct {
	*log
	answers int
}

func (l *lagging) FetchRuns(ctx context.Context, stream string, partition uint32, from uint64) (*client.Runs, error) {
	if l.answers++; l.answers <= 2 {
		return &client.Runs{Stream: l.id, Next: from, HighWatermark: from}, nil
	}
	return l.log.FetchRuns(ctx, stream, partition, from)
}

func TestWaitsForLaggingReplica(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 10, 100)
	if got := must[*Result](t)(create(t, store, l, func(c *Creation) { c.Source = &lagging{log: l} })); got.NewRecords != 20 {
		t.Errorf("the backup has %d of 20 records", got.NewRecords)
	}
}

// TestRemovedMeanwhile removes records after the backup has noted its marks. If newer records have replaced them, the backup has those. If
// retention has deleted them, the user is told.
func TestRemovedMeanwhile(t *testing.T) {
	for name, c := range map[string]struct {
		keepLatest uint32
		start, end uint64 // of the log; of the backup
		note       string
	}{
		"replaced":                  {keepLatest: 1, end: 30},
		"replaced, the start moves": {keepLatest: 1, start: 20, end: 30},
		"retention":                 {start: 20, end: 20, note: "offsets 0 to 19 were deleted"},
	} {
		store, _ := directory(t)
		l := &log{id: 5}
		l.publish(t, 10, 100)
		notes := ""
		got := must[*Result](t)(create(t, store, l, func(cr *Creation) {
			cr.Streams[0].KeepLatest, cr.Note = c.keepLatest, func(text string) { notes += text }
			l.publish(t, 5, 100)
			l.runs, l.start = l.runs[10:], c.start
		}))
		if end := got.Streams[0].Partitions[0].End; end != c.end || got.NewRecords != c.end-20 || !strings.Contains(notes, c.note) {
			t.Errorf("%s: the backup ends at %d, has %d records, and says %q", name, end, got.NewRecords, notes)
		}
	}
}

// TestOtherRecordsAfterCompaction: the last record of the earlier backup is gone, so it cannot tell whether the log began anew with an older
// copy, as after a recovery. The records before it tell.
func TestOtherRecordsAfterCompaction(t *testing.T) {
	for kept := range 11 { // runs that the older copy has; 10: the log did not begin anew
		store, _ := directory(t)
		l := &log{id: 5}
		keys := func(c *Creation) { c.Streams[0].KeepLatest = 1 }
		l.publish(t, 10, 100<<10)
		must[*Result](t)(create(t, store, l, keys))
		l.runs, l.end = l.runs[:kept], uint64(2*kept)
		l.publish(t, 15-kept, 100<<10)
		for i := range l.runs[kept:] {
			l.runs[kept+i].Time += 1000
		}
		l.runs = slices.Delete(l.runs, 8, 10)
		want := uint64(26)
		if kept >= 8 { // the log has no record that the earlier backup lacks
			want = 10
		}
		if got := must[*Result](t)(create(t, store, l, keys)); got.NewRecords != want {
			t.Errorf("%d runs were kept: %d records were read, want %d", kept, got.NewRecords, want)
		}
	}
}

// refusing is a client whose token has expired: it adds that to the cause of its context.
type refusing struct{ giveUp func() }

func (r refusing) FetchRuns(ctx context.Context, _ string, _ uint32, _ uint64) (*client.Runs, error) {
	r.giveUp()
	return nil, errors.Join(context.Cause(ctx), client.ErrAuth)
}

func TestFetchKeepsWhyTheClientHasWaited(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	j := &job{creator: &creator{Creation: &Creation{Source: refusing{func() { cancel(errors.New("stalled")) }}}}, stream: &Stream{}}
	if _, err := j.fetch(ctx, 0); !errors.Is(err, client.ErrAuth) {
		t.Error(err)
	}
}
