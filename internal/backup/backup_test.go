package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/testing/s3test"
	"github.com/tidewire/tidewire/proto/wire"
)

// log is a partition in memory. It is a Source and a Target for streams of one partition.
type log struct {
	mu    sync.Mutex
	id    uint64
	start uint64
	end   uint64
	runs  []wire.Run
	reads int
	fail  func(at uint64) error // called before records are given or taken
}

// publish adds runs of one batch with two records each.
func (l *log) publish(t testing.TB, runs, size int) {
	t.Helper()
	for range runs {
		var b wire.Builder
		b.Reset(nil, wire.MaxBatch)
		for i := range 2 {
			if err := b.Append("orders.new", []byte("key"), bytes.Repeat([]byte{byte(l.end)}, size), nil, int64(l.end)+int64(i)); err != nil {
				t.Fatal(err)
			}
		}
		l.runs = append(l.runs, wire.Run{Base: l.end, Epoch: 3, Time: 1000 + 10*l.end, Batches: b.Finish(l.end, false)})
		l.end += 2
	}
}

func (l *log) FetchRuns(_ context.Context, _ string, _ uint32, from uint64) (*client.Runs, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fail != nil {
		if err := l.fail(from); err != nil {
			return nil, err
		}
	}
	if from < l.start || from > l.end {
		return nil, &client.Error{Code: wire.CodeOffsetRange, Value: min(max(from, l.start), l.end)}
	}
	l.reads++
	out := &client.Runs{Stream: l.id, Next: l.end, HighWatermark: l.end, LogStart: l.start}
	size := 0
	for _, r := range l.runs {
		end, _ := ends(&r)
		if end <= from {
			continue
		}
		if size > 1<<18 {
			break
		}
		out.Runs, out.Next = append(out.Runs, r), end
		size += len(r.Batches)
	}
	return out, nil
}

func ends(r *wire.Run) (end uint64, records int) {
	end = r.Base
	for rest := r.Batches; len(rest) > 0; {
		b, _ := wire.ParseBatch(rest)
		end += uint64(b.Span)
		records += int(b.Count)
		rest = rest[len(b.Bytes):]
	}
	return end, records
}

func (l *log) Restore(_ context.Context, _ uint64, _ int, runs []byte, end, start uint64) (uint64, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.fail != nil {
		if err := l.fail(l.end); err != nil {
			return l.end, err
		}
	}
	for len(runs) > 0 {
		r, rest, err := wire.NextRun(runs)
		if err != nil {
			return 0, err
		}
		if runs = rest; r.Base >= l.end {
			r.Batches = bytes.Clone(r.Batches)
			l.runs = append(l.runs, r)
			l.end, _ = ends(&r)
		}
	}
	l.end, l.start = max(l.end, end), max(l.start, start)
	return l.end, nil
}

func (l *log) Last(ctx context.Context, _ string, _ int, end uint64) (*wire.Run, error) {
	got, err := l.FetchRuns(ctx, "", 0, end-1)
	if err != nil || len(got.Runs) == 0 {
		return nil, err
	}
	return &got.Runs[0], nil
}

// batches returns the batches of a log with their offsets and times, each on its own.
func (l *log) batches() (all []string) {
	for _, r := range l.runs {
		at := r.Base
		for rest := r.Batches; len(rest) > 0; {
			b, _ := wire.ParseBatch(rest)
			all = append(all, fmt.Sprintf("%d %d ", at, r.Time)+string(b.Bytes))
			at += uint64(b.Span)
			rest = rest[len(b.Bytes):]
		}
	}
	return all
}

func create(t testing.TB, store objects.Store, l *log, change ...func(*Creation)) (*Result, error) {
	t.Helper()
	c := &Creation{Source: l, Cluster: "c1", Began: time.Now(), Note: func(text string) { t.Log(text) },
		Streams: []Stream{{ID: l.id, Name: "orders", Subjects: []string{"orders.>"}, Partitions: []Partition{{Start: l.start, End: l.end}}}}}
	for _, f := range change {
		f(c)
	}
	return c.Create(t.Context(), store)
}

func must[T any](t testing.TB) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func restore(t testing.TB, store objects.Store, id string, into *log, until time.Time) error {
	t.Helper()
	m := must[*Manifest](t)(Load(t.Context(), store, must[string](t)(Find(t.Context(), store, id))))
	r := Restoration{Manifest: m, Stream: m.Stream("orders"), Target: into, ID: 1, Name: "orders", Until: until}
	records, err := r.Restore(t.Context(), store)
	if want := r.Stream.Records(); err == nil && until.IsZero() && r.Stream.Partitions[0].Start == 0 && records != want {
		t.Errorf("the restore counts %d records, want %d", records, want)
	}
	return err
}

func directory(t testing.TB) (objects.Store, string) {
	t.Helper()
	dir := t.TempDir()
	return must[objects.Store](t)(objects.Open(dir)), dir
}

// TestIncremental makes backups while a log grows and retention deletes from it, and restores each of them.
func TestIncremental(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	var ids []string
	var want [][]string
	var starts []uint64
	for n := range 25 {
		l.publish(t, 3, 100)
		if n > 15 {
			l.start += 5
		}
		got := must[*Result](t)(create(t, store, l))
		if fresh := got.NewRecords; fresh != 6 && (n != mergeAtChunks && n != 0 || fresh > 6*mergeAtChunks+6) {
			t.Errorf("backup %d has read %d records", n, fresh)
		}
		ids, want, starts = append(ids, got.ID), append(want, l.batches()), append(starts, l.start)
	}
	check := func(n int) {
		t.Helper()
		into := &log{id: 1}
		if err := restore(t, store, ids[n], into, time.Time{}); err != nil {
			t.Fatal(err)
		}
		got := into.batches()
		if into.start != starts[n] || into.end != uint64(6*(n+1)) || !slices.Equal(got, want[n][len(want[n])-len(got):]) || len(got) < int(into.end-into.start)/2 {
			t.Errorf("backup %d has offsets %d to %d and %d batches", n, into.start, into.end, len(got))
		}
	}
	for n := range ids {
		check(n)
	}
	// Each backup needs nothing of those that are removed.
	must[int64](t)(Remove(t.Context(), store, ids[:20]...))
	for n := 20; n < 25; n++ {
		check(n)
	}
	if n := must[int64](t)(Remove(t.Context(), store, ids[20:]...)); n == 0 {
		t.Error("nothing was left to remove")
	}
	for o, err := range store.List(t.Context(), "", "") {
		t.Errorf("%s is left: %v", o.Name, err)
	}
}

// TestUntil restores a part of a backup.
func TestUntil(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 20, 100)
	must[*Result](t)(create(t, store, l))
	into := &log{id: 1}
	if err := restore(t, store, "", into, time.UnixMilli(1000+10*14)); err != nil || into.end != 14 || !slices.Equal(into.batches(), l.batches()[:7]) {
		t.Fatalf("the log ends at %d: %v", into.end, err)
	}
}

// TestOtherRecords backs up a log that began anew with an older copy, so that other records have the same offsets.
func TestOtherRecords(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 10, 100)
	must[*Result](t)(create(t, store, l))
	l.runs, l.end = l.runs[:5], 10
	l.publish(t, 10, 50)
	for i := range l.runs[5:] {
		l.runs[5+i].Epoch = 4
	}
	if got := must[*Result](t)(create(t, store, l)); got.NewRecords != 30 {
		t.Errorf("%d records were read", got.NewRecords)
	}
	into := &log{id: 1}
	if err := restore(t, store, "", into, time.Time{}); err != nil || !slices.Equal(into.batches(), l.batches()) {
		t.Fatal("the backup has other records", err)
	}
	// A stream that has records of another one is not continued.
	other := &log{id: 1}
	other.publish(t, 7, 10)
	for i := range other.runs {
		other.runs[i].Time++
	}
	if err := restore(t, store, "", other, time.Time{}); !errors.Is(err, ErrOtherRecords) {
		t.Fatal(err)
	}
}

// TestInterrupted breaks off backups and restorations at each step. The next attempt continues.
func TestInterrupted(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 150, 300<<10) // two chunks and a part of a third
	broken := errors.New("broken off")
	calls := 0
	l.fail = func(at uint64) error {
		if calls++; at > 250 {
			return broken
		}
		return nil
	}
	if _, err := create(t, store, l); !errors.Is(err, broken) {
		t.Fatal(err)
	}
	if ids := must[[]string](t)(IDs(t.Context(), store)); len(ids) > 0 {
		t.Fatal("a backup that was broken off is listed")
	}
	l.fail = nil
	got := must[*Result](t)(create(t, store, l))
	if got.NewRecords >= 200 || len(got.Streams[0].Partitions[0].Chunks) < 3 {
		t.Errorf("%d records were read again, in %d chunks", got.NewRecords, len(got.Streams[0].Partitions[0].Chunks))
	}
	into := &log{id: 1}
	attempts := 0
	into.fail = func(uint64) error {
		if attempts++; attempts%20 == 0 {
			return broken
		}
		return nil
	}
	err := broken
	for n := 0; err != nil && n < 100; n++ {
		if err = restore(t, store, "", into, time.Time{}); err != nil && !errors.Is(err, broken) {
			t.Fatal(err)
		}
	}
	if err != nil || !slices.Equal(into.batches(), l.batches()) {
		t.Fatal("the restored log differs", err)
	}
}

// TestDamaged removes and changes parts of a backup. Verify and a restoration name them.
func TestDamaged(t *testing.T) {
	store, dir := directory(t)
	l := &log{id: 5}
	l.publish(t, 10, 100)
	must[*Result](t)(create(t, store, l))
	l.publish(t, 10, 100)
	m := must[*Result](t)(create(t, store, l)).Manifest
	chunks := m.Streams[0].Partitions[0].Chunks
	file := func(n int) string { return filepath.Join(dir, chunks[n].name(partitionPrefix("c1", 5, 0))) }
	faults := func(quick bool) (all []string) {
		t.Helper()
		for _, f := range must[[]Fault](t)(m.Verify(t.Context(), store, quick, nil)) {
			all = append(all, f.Error())
		}
		return all
	}
	if all := faults(false); len(all) != 0 {
		t.Fatal(all)
	}
	b := must[[]byte](t)(os.ReadFile(file(1)))
	b[len(b)/2] ^= 1
	if err := errors.Join(os.Remove(file(0)), os.Chmod(file(1), 0o600), os.WriteFile(file(1), b, 0o600)); err != nil {
		t.Fatal(err)
	}
	if all := faults(true); len(all) != 1 || !strings.Contains(all[0], "stream orders, partition 0, offsets 0 to 19") || !strings.Contains(all[0], "missing") {
		t.Errorf("quick: %q", all)
	}
	if all := faults(false); len(all) != 2 || !strings.Contains(all[1], "offsets 20 to 39") || !strings.Contains(all[1], "changed") {
		t.Errorf("%q", all)
	}
	if err := restore(t, store, "", &log{}, time.Time{}); !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
	manifest := filepath.Join(dir, manifestPrefix, m.ID+".json")
	text := must[[]byte](t)(os.ReadFile(manifest))
	if err := errors.Join(os.Chmod(manifest, 0o600), os.WriteFile(manifest, bytes.Replace(text, []byte(`"orders"`), []byte(`"orderz"`), 1), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := Load(t.Context(), store, m.ID); !errors.Is(err, ErrDamaged) {
		t.Error(err)
	}
}

// TestBucket makes a backup in a bucket that throttles, then one that refuses, and then reads it.
func TestBucket(t *testing.T) {
	server := s3test.New(t)
	store := must[objects.Store](t)(objects.Open(server.URL))
	l := &log{id: 5}
	l.publish(t, 20, 1000)
	requests := 0
	server.SetFault(func(w http.ResponseWriter, _ *http.Request) bool {
		if requests++; requests%3 == 0 {
			return false
		}
		w.WriteHeader(http.StatusServiceUnavailable)
		return true
	})
	must[*Result](t)(create(t, store, l))
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool {
		if r.Method == http.MethodPut {
			w.WriteHeader(http.StatusForbidden)
			return true
		}
		return false
	})
	l.publish(t, 20, 1000)
	if _, err := create(t, store, l); !errors.Is(err, objects.ErrRefused) {
		t.Error(err)
	}
	server.SetFault(nil)
	if ids := must[[]string](t)(IDs(t.Context(), store)); len(ids) != 1 {
		t.Errorf("there are %d backups", len(ids))
	}
	into := &log{id: 1}
	if err := restore(t, store, "", into, time.Time{}); err != nil || !slices.Equal(into.batches(), l.batches()[:20]) {
		t.Error("the restored log differs", err)
	}
}

// TestDeletedMeanwhile leaves out a stream that is deleted while the backup runs.
func TestDeletedMeanwhile(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 20, 100)
	l.fail = func(uint64) error { return client.ErrUnknownStream }
	if got := must[*Result](t)(create(t, store, l)); len(got.Streams) != 0 {
		t.Errorf("the backup has %d streams", len(got.Streams))
	}
}

// A backup from a machine whose clock is behind is still the newest.
func TestClockIsBehind(t *testing.T) {
	store, _ := directory(t)
	l := &log{id: 5}
	l.publish(t, 1, 10)
	now := time.Date(2026, 12, 24, 2, 0, 0, 0, time.UTC)
	must[*Result](t)(create(t, store, l, func(c *Creation) { c.Began = now }))
	second := must[*Result](t)(create(t, store, l, func(c *Creation) { c.Began = now.Add(-time.Hour) }))
	if newest := must[string](t)(Find(t.Context(), store, "")); newest != second.ID || newest != "20261224T020001Z" {
		t.Errorf("the newest backup is %s, and the second one %s", newest, second.ID)
	}
}
