package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/proto/wire"
)

// bookkeeper is a client that forwards the jobs of the stream jobs to the stream ledger, and imports lines there.
type bookkeeper struct {
	*site
	client *client.Client
}

func newBookkeeper(t *testing.T) *bookkeeper {
	s := newSite(t, "")
	c := sure(client.Connect(t.Context(), s.node.Addr().String()))
	t.Cleanup(func() { _ = c.Close() })
	return &bookkeeper{site: s, client: c}
}

// forward forwards the results of the next job. With half, a further result is refused, so the job stays unfinished.
func (b *bookkeeper) forward(half bool, values ...string) {
	b.t.Helper()
	ctx := b.t.Context()
	q := sure(b.client.Queue(ctx, "workers", "jobs"))
	defer q.Close()
	var results []client.Message
	for _, v := range values {
		results = append(results, client.Message{Subject: "ledger", Value: []byte(v)})
	}
	if half {
		results = append(results, client.Message{Subject: "ledger", Delay: time.Hour, TTL: time.Minute})
	}
	if err := sure(q.Fetch(ctx, 1, time.Minute))[0].Forward(ctx, results...); (err != nil) != half {
		b.t.Fatalf("Forward: %v", err)
	}
	sure(0, q.Flush(ctx))
}

var ledgerImport = wire.Source{Import: wire.IDOf("night"), Subject: "ledger"}

// imports publishes the lines with these numbers.
func (b *bookkeeper) imports(lines ...uint64) {
	b.t.Helper()
	for _, n := range lines {
		_, err := b.client.Publish(b.t.Context(), client.Message{
			Subject: "ledger",
			Value:   fmt.Append(nil, "line", n),
			Origin:  &client.Origin{Source: ledgerImport, Sequence: n, Tag: n},
		})
		if err != nil && !errors.Is(err, client.ErrSourceFinished) {
			b.t.Fatal(err)
		}
	}
}

func (b *bookkeeper) wantLedger(want string) {
	b.t.Helper()
	if got := strings.Join(strings.Fields(b.ok("sub", "ledger", "--no-follow")), " "); got != want {
		b.t.Errorf("the ledger has %q, want %q", got, want)
	}
}

// halfDone returns a bookkeeper with a job and an import that are half done.
func halfDone(t *testing.T) *bookkeeper {
	b := newBookkeeper(t)
	b.says("stream create jobs")
	b.says("stream create ledger")
	b.pubs("jobs", "transfer")
	const half = true
	b.forward(half, "debit")
	b.imports(0, 1, 3)
	sure(b.client.FinishImport(t.Context(), "ledger", 0, ledgerImport, client.ImportProgress{Finished: 2}))
	return b
}

func TestRestoreBringsSourcesBack(t *testing.T) {
	t.Parallel()
	const complete = false
	from, store := halfDone(t), t.TempDir()
	if r := from.run("backup", "create", store); r.code != 0 || strings.Contains(r.err, "note:") {
		t.Fatalf("%+v", r)
	}
	from.says("backup verify "+store, "intact")

	to := newBookkeeper(t)
	to.says("stream create first")
	to.says("stream create second")
	if r := to.run("backup", "restore", store); r.code != 0 || strings.Contains(r.err, "left out") {
		t.Fatalf("%+v", r)
	}
	if id := sure(to.client.Stream(t.Context(), "jobs")).ID; id == sure(from.client.Stream(t.Context(), "jobs")).ID {
		t.Fatalf("the restored input has its old number %d", id)
	}
	to.forward(complete, "debit", "credit")
	to.imports(0, 1, 2, 3, 4)
	to.wantLedger("debit line0 line1 line3 credit line2 line4")
	to.says("backup restore "+store+" --stream ledger --as copy", "sources are left out: its records have other subjects")

	// The job and the import finish after the backup, and the cluster then returns to it.
	from.forward(complete, "debit", "credit")
	from.imports(2, 4)
	sure(from.client.FinishImport(t.Context(), "ledger", 0, ledgerImport, client.ImportProgress{Finished: 5}))
	from.says("stream rm ledger --purge --yes")
	from.says("stream rm jobs --purge --yes")
	from.says("backup restore " + store)
	from.client = sure(client.Connect(t.Context(), from.node.Addr().String()))
	defer from.client.Close()
	from.forward(complete, "debit", "credit")
	from.imports(0, 1, 2, 3, 4)
	from.wantLedger("debit line0 line1 line3 credit line2 line4")
}

func TestBackupsWhileFormatIsHeld(t *testing.T) {
	t.Parallel()
	store := t.TempDir()
	halfDone(t).says("backup create " + store)
	n := sure(broker.Start(t.Context(),
		broker.Config{Address: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, MaxFormat: catalog.FloorFormat}))
	t.Cleanup(func() { clitest.StopNode(t, n) })
	held := newCLI(t, n)
	held.says("backup restore "+store, "ledger: 4 records", "sources are left out: the cluster does not use data format 22")
	held.says("backup create "+store, "5 records in 2 streams")
	if newestBackup(store).Stream("ledger").HasSources() {
		t.Error("the cluster has sources")
	}
}

func TestMorePartitionsPreviewNamesSources(t *testing.T) {
	t.Parallel()
	b := halfDone(t)
	words := []string{"consumers with unfinished jobs: workers", "1 unfinished import", "To avoid that"}
	b.refuses(problem.ExitUsage, "stream edit ledger --partitions 2", words...)
	r := b.typing("streams: {ledger: {partitions: 2}}").run(applying()...)
	for _, w := range words {
		if !strings.Contains(r.out+r.err, w) {
			t.Errorf("apply: %+v; want %q", r, w)
		}
	}
	if r := b.run("stream", "edit", "jobs", "--partitions", "2", "--yes"); r.code != 0 || strings.Contains(r.err, "unfinished") {
		t.Errorf("a stream without sources: %+v", r)
	}
}
