package main

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/tidewire/tidewire/broker"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/clitest"
	"github.com/tidewire/tidewire/internal/backup"
	"github.com/tidewire/tidewire/internal/backup/objects"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/consumers"
)

// site is a node with the command line of an administrator.
type site struct {
	*shell
	node  *broker.Node
	certs string
}

func newSite(t *testing.T, certs string) *site {
	n := sure(broker.Start(t.Context(), broker.Config{Address: "127.0.0.1:0", NATSAddress: "127.0.0.1:0", DataDir: t.TempDir(), Dev: true, Certs: certs}))
	t.Cleanup(func() { clitest.StopNode(t, n) })
	s := &site{newCLI(t, n), n, certs}
	if certs != "" {
		s.env["TIDEWIRE_CERTS"] = certs
	}
	return s
}

func sure[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// says runs a command that must succeed, and print the words on either output.
func (c *shell) says(line string, words ...string) {
	c.t.Helper()
	r := c.run(strings.Fields(line)...)
	for _, w := range append(words, "") {
		if r.code != 0 || !strings.Contains(r.out+r.err, w) {
			c.t.Fatalf("%s: %+v; want %q", line, r, w)
		}
	}
}

func (c *shell) pubs(subject, values string) {
	for v := range strings.FieldsSeq(values) {
		c.ok("pub", subject, v)
	}
}

// works checks the next jobs of the queue workers, and acks them.
func (c *shell) works(filter, want string) {
	c.t.Helper()
	out := c.ok("sub", filter, "--queue", "workers", "--count", fmt.Sprint(len(strings.Fields(want))))
	if got := strings.Join(strings.Fields(out), " "); got != want {
		c.t.Errorf("the queue gets %q of %s, want %q", got, filter, want)
	}
}

func (s *site) jetStream(token string) jetstream.JetStream {
	options := []nats.Option{nats.Timeout(time.Minute)} // a busy machine can miss the default of 2 s
	if token != "" {
		options = append(options, nats.Token(token), nats.RootCAs(filepath.Join(s.certs, "ca.crt")))
	}
	nc := sure(nats.Connect(s.node.NATSAddr().String(), options...))
	s.t.Cleanup(nc.Close)
	return sure(jetstream.New(nc))
}

func newestBackup(store string) *backup.Manifest {
	ctx, in := context.Background(), sure(objects.Open(store))
	return sure(backup.Load(ctx, in, sure(backup.Find(ctx, in, ""))))
}

// consumersIn describes all that the newest backup has of the consumers.
func consumersIn(store string) (text string) {
	for _, st := range newestBackup(store).Streams {
		for n, p := range st.Partitions {
			for _, c := range p.Consumers {
				text += fmt.Sprintf("%s/%d %+v\n", st.Name, n, sure(saved.Decode(c.Data)))
			}
		}
	}
	return text
}

func TestRestoreBringsConsumersBack(t *testing.T) {
	t.Parallel()
	from, to, store, ctx := newSite(t, ""), newSite(t, ""), t.TempDir(), t.Context()
	from.says("stream create dead --subject dead")
	from.says("stream create orders --partitions 3")
	from.pubs("orders.new", "o")
	from.pubs("jobs.new", "acked open acked delayed acked")
	from.says("backup create " + store)
	from.says("sub *.new --as audit --count 6")
	c := sure(client.Connect(ctx, from.node.Addr().String()))
	defer c.Close()
	q := sure(c.Queue(ctx, "workers", "jobs.>", client.DeadLetter("dead"), client.MaxDeliveries(7)))
	for range 5 {
		switch d := sure(q.Fetch(ctx, 1, time.Minute))[0]; string(d.Value) {
		case "acked":
			d.Ack()
		case "delayed":
			d.Nak(time.Hour)
		}
	}
	sure(0, q.Flush(ctx))
	from.says("backup create "+store, "with 3 consumers; new: 0 records")
	sure(0, q.Close())
	from.says("backup verify "+store, "with 3 consumers")

	to.says("backup restore "+store, "jobs: 5 records, with 2 consumers")
	again := t.TempDir()
	to.says("backup create " + again)
	if got, want := consumersIn(again), consumersIn(store); got != want {
		t.Errorf("restored:\n%swant:\n%s", got, want)
	}
	to.says("backup restore "+store+" --stream jobs --as copy", "keep their names")
	to.says("backup restore "+store+" --stream jobs --as bare.jobs --no-consumers", ": 5 records\n")
	to.pubs("jobs.new", "later")
	to.pubs("copy.new", "later")
	to.works("copy.>", "open later")
	for _, wrong := range []string{"", "orders", "unknown"} {
		if r := to.run("consumer", "rm", "workers", "--yes", "--stream", wrong); r.code == 0 {
			t.Errorf("--stream %q: %+v", wrong, r)
		}
	}
	to.says("consumer rm workers --stream copy --yes", "removed from stream copy")
	to.works("jobs.>", "open later")
	to.says("backup restore " + store + " --stream jobs --as more.jobs")
	to.says("consumer rm workers --yes", "from the streams jobs, more.jobs\n")
	to.says("sub *.new --as audit --count 2", "later\nlater\n")
}

// Backups run while a worker forwards and rejects jobs.
func TestBackupHasResultsOfAckedJobs(t *testing.T) {
	t.Parallel()
	s, store, ctx := newSite(t, ""), t.TempDir(), t.Context()
	s.says("stream create done")
	s.pubs("jobs", "first")
	c := sure(client.Connect(ctx, s.node.Addr().String()))
	defer c.Close()
	q := sure(c.Queue(ctx, "workers", "jobs", client.DeadLetter("done.dead")))
	var stop atomic.Bool
	var working sync.WaitGroup
	defer working.Wait()
	defer stop.Store(true)
	working.Go(func() {
		for !stop.Load() {
			sure(c.Publish(ctx, client.Message{Subject: "jobs"}))
			if d := sure(q.Fetch(ctx, 1, time.Minute))[0]; d.Offset%4 == 0 {
				d.Reject("no")
			} else {
				sure(0, d.Forward(ctx, client.Message{Subject: "done"}))
			}
		}
	})
	for round, acked := 0, uint64(0); round < 5 || acked < 20; round++ {
		s.says("backup create " + store)
		m := newestBackup(store)
		queue := sure(saved.Decode(m.Stream("jobs").Partitions[0].Consumers[0].Data))
		_, acked = consumers.Sum(append(queue.Done, consumers.Range{End: queue.Floor}))
		if jobs, results := m.Stream("jobs").Records(), m.Stream("done").Records(); acked > min(jobs, results) {
			t.Fatalf("%d acks, but %d jobs and %d results", acked, jobs, results)
		}
	}
}

// A NATS work queue removes jobs while backups run. Each backup has every job or its result.
func TestBackupOfBusyWorkQueue(t *testing.T) {
	t.Parallel()
	const total = 80
	s, store, ctx := newSite(t, ""), t.TempDir(), t.Context()
	s.says("stream create done")
	js := s.jetStream("")
	st := sure(js.CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy}))
	worker := sure(st.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "worker"}))
	for range total {
		sure(js.PublishAsync("JOBS", nil))
	}
	<-js.PublishAsyncComplete()
	var working sync.WaitGroup
	defer working.Wait()
	working.Go(func() {
		for range total {
			job := sure(worker.Next())
			sure(js.Publish(ctx, "done", nil))
			sure(0, job.DoubleAck(ctx))
		}
	})
	for results := uint64(0); results < total; {
		s.says("backup create " + store)
		m := newestBackup(store)
		if results = m.Stream("done").Records(); m.Stream("JOBS").Records()+results < total {
			t.Fatalf("%d jobs and %d results", m.Stream("JOBS").Records(), results)
		}
	}
	s.says("backup restore "+store+" --stream JOBS --as early --until 2001-01-01T00:00:00Z", "cannot run again")
}

func TestRestoreConsumersUntil(t *testing.T) {
	t.Parallel()
	s, two, one := newSite(t, ""), t.TempDir(), t.TempDir()
	s.pubs("jobs", "a b")
	s.works("jobs", "a")
	s.says("backup create " + two)
	until := time.Now().Truncate(time.Millisecond).Add(time.Millisecond)
	for s.works("jobs", "b"); time.Now().Before(until); {
		s.says("stream ls")
	}
	s.pubs("jobs", "c")
	s.works("jobs", "c")
	s.says("backup create " + two)
	s.says("backup create " + one)
	for name, c := range map[string]struct{ args, note, want string }{
		"earlier": {two, "get the acks of backup", "b new"},
		"first":   {one, "begin at its first record", "a b new"},
		"kept":    {one + " --keep-acks", "", "new"},
	} {
		s.says("backup restore --stream jobs --as "+name+" --until "+until.UTC().Format(time.RFC3339Nano)+" "+c.args, c.note)
		s.pubs(name, "new")
		s.works(name, c.want)
	}
	s.fails(2, []string{"backup", "restore", one, "--keep-acks"}, "needs --until")
}

// A restore fails after the consumers of its first stream. It continues with a backup that has fewer acks.
func TestRestoreNamesOffsetsThatDoNotFit(t *testing.T) {
	t.Parallel()
	s, store := newSite(t, ""), t.TempDir()
	s.pubs("jobs.old", "a")
	s.pubs("jobs.new", "b")
	s.says("sub jobs.new --as audit --count 1")
	s.says("backup create " + store)
	s.says("consumer rm audit --yes")
	s.says("sub jobs.* --as audit --count 2")
	s.says("stream rm jobs --yes")
	s.says("backup restore "+store, "consumer audit starts at the first record of stream jobs")
	s.says("sub jobs.* --as audit --count 2", "a\nb")
}

func TestResumedRestoreReplacesConsumers(t *testing.T) {
	t.Parallel()
	from, to, store := newSite(t, ""), newSite(t, ""), t.TempDir()
	from.pubs("jobs", "a b c")
	from.works("jobs", "a")
	from.says("backup create " + store)
	from.works("jobs", "b")
	from.pubs("orders", "o")
	from.says("backup create " + store)
	sure(0, os.RemoveAll(sure(filepath.Glob(filepath.Join(store, "records", "*", "2")))[0]))
	to.fails(1, []string{"backup", "restore", store}, "stream orders was not restored completely")
	to.says("backup restore " + store + " " + from.backups(store)[0].ID)
	to.works("jobs", "b c")
}

func TestResumedRestoreKeepsNoErasedRecord(t *testing.T) {
	t.Parallel()
	from, to, store := newSite(t, ""), newSite(t, ""), t.TempDir()
	from.pubs("jobs.ann", "secret")
	from.pubs("jobs.bob", "kept")
	from.pubs("orders", "o")
	from.says("backup create " + store)
	first := from.backups(store)[0].ID
	sure(0, os.RemoveAll(sure(filepath.Glob(filepath.Join(store, "records", "*", "2")))[0]))
	to.fails(1, []string{"backup", "restore", store}, "stream orders was not restored completely")
	from.says("stream purge jobs --subject jobs.ann --yes")
	from.says("backup create --full " + store)
	to.fails(1, []string{"backup", "restore", store}, first, "stream rm jobs --purge")
	to.says("stream rm jobs --purge --yes")
	to.says("backup restore "+store, "restored stream jobs: 1 record")
}

func TestRestoreNATSConsumers(t *testing.T) {
	t.Parallel()
	from, to, store, ctx := newSite(t, ""), newSite(t, ""), t.TempDir(), t.Context()
	st := sure(from.jetStream("").CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Subjects: []string{"jobs.>"}, Retention: jetstream.InterestPolicy}))
	pull := sure(st.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "pull", FilterSubject: "jobs.a", Description: "mine"}))
	sure(st.CreatePushConsumer(ctx, jetstream.ConsumerConfig{Durable: "push", DeliverSubject: "out"}))
	from.pubs("jobs.a", "1 2 3")
	first, second := sure(pull.Next()), sure(pull.Next())
	sure(0, first.NakWithDelay(time.Millisecond))
	sure(0, second.DoubleAck(ctx))
	from.says("backup create " + store)
	to.says("backup restore "+store, "with 2 consumers")
	to.says("backup restore "+store+" --stream JOBS --as COPY", "JOBS.push is left out", "by limits")
	js := to.jetStream("")
	for _, stream := range []string{"JOBS", "COPY"} {
		pull = sure(js.Consumer(ctx, stream, "pull"))
		got := pull.CachedInfo().Config.Description
		for range 2 {
			m := sure(pull.Next())
			got += fmt.Sprintf(" %s:%d", m.Data(), sure(m.Metadata()).NumDelivered)
		}
		if got != "mine 1:2 3:1" {
			t.Errorf("%s: %s", stream, got)
		}
	}
	if info := sure(js.Stream(ctx, "JOBS")).CachedInfo(); info.Config.Retention != jetstream.InterestPolicy || info.State.Msgs != 3 {
		t.Errorf("%+v", info)
	}
	if m := sure(sure(js.Conn().SubscribeSync("out")).NextMsg(time.Minute)); string(m.Data) != "1" {
		t.Errorf("pushed %q", m.Data)
	}
}

func TestBackupConsumerPermissions(t *testing.T) {
	t.Parallel()
	_, certs := clitest.Authority(t)
	admin, store, own := newSite(t, certs), t.TempDir(), t.TempDir()
	tokens := make(map[string]string)
	for _, name := range []string{"shop", "maker"} {
		tokens[name] = strings.TrimSpace(admin.ok("token", "create", name))
		admin.says("acl allow " + name + " read,publish,create jobs")
		admin.says("acl allow " + name + " read,publish,create jobs.>")
	}
	shop := newCLI(t, admin.node)
	shop.env["TIDEWIRE_TOKEN"] = tokens["shop"]
	admin.says("acl allow maker publish out")
	admin.pubs("jobs", "a")
	admin.works(">", "a")
	sure(admin.jetStream(tokens["maker"]).CreatePushConsumer(t.Context(), "jobs", jetstream.ConsumerConfig{Durable: "push", DeliverSubject: "out"}))
	admin.says("backup create "+store, "with 2 consumers")
	shop.says("backup create "+own, "with 1 consumer;", "more subjects than you may")
	shop.fails(1, []string{"stream", "copies", "jobs"}, "TW-1007")

	admin.says("stream rm jobs --purge --yes")
	shop.fails(1, []string{"backup", "restore", store}, "consumer jobs.push", "TW-1007", "--no-consumers")
	admin.says("acl allow shop publish out")
	shop.fails(1, []string{"backup", "restore", store}, "consumer workers", "TW-1007")
	for creator, c := range map[string]*shell{"shop": shop, "maker": admin.shell} {
		c.says("backup restore "+own, "may lack consumers")
		admin.says("backup create " + store)
		if got := consumersIn(store); !strings.Contains(got, `"maker":{"Name":"`+creator) {
			t.Errorf("want the creator %s: %s", creator, got)
		}
		admin.says("stream rm jobs --purge --yes")
	}
	newSite(t, certs).says("backup restore "+own, "jobs.push pushes nothing")
}

func TestBackupAfterErasure(t *testing.T) {
	t.Parallel()
	s, store := newSite(t, ""), t.TempDir()
	s.says("stream create users --partitions 2")
	c := sure(client.Connect(t.Context(), s.node.Addr().String()))
	defer c.Close()
	for key := 0; ; key++ { // until partition 1 has one batch
		var batch []client.Message
		for _, name := range []string{"anna", "ben", "carl"} {
			batch = append(batch, client.Message{Subject: "users." + name, Key: fmt.Append(nil, key)})
		}
		if sure(c.PublishAll(t.Context(), batch...)).Partition == 1 {
			break
		}
	}
	s.says("backup create " + store)
	had := s.backups(store)[0].Records
	for _, which := range []string{"--subject users.ben", "--before offset:1"} {
		s.says("stream purge users --yes --partition 1 " + which)
		had--
		s.says("backup create "+store+" --keep 1", fmt.Sprintf("Z: %d record", had))
		s.says("backup create "+store, fmt.Sprintf("Z: %d record", had), "new: 0 records")
		if parts := sure(filepath.Glob(filepath.Join(store, "records", "*", "1", "1", "*"))); len(parts) != 1 {
			t.Errorf("after %s the repository has %q", which, parts)
		}
	}
}

func TestErasureNamesCopies(t *testing.T) {
	t.Parallel()
	s, other, store := newSite(t, ""), newSite(t, ""), t.TempDir()
	s.says("stream create dead")
	s.pubs("users.anna", "a")
	s.says("stream copies users", "no known copies")
	c := sure(client.Connect(t.Context(), s.node.Addr().String()))
	defer c.Close()
	for _, name := range []string{"anna", "ben"} {
		sure(0, sure(c.Queue(t.Context(), name, "users."+name, client.DeadLetter("dead."+name))).Close())
	}
	s.says("backup create " + store)
	s.says("backup restore " + store + " --stream users --as old")
	other.says("mirror users --once --no-consumers --from " + s.node.Addr().String())
	s.says("stream purge users --subject users.anna --yes", "backup: "+store, "dead letters: dead.anna in stream dead, from queue anna",
		"mirror: "+other.node.Addr().String(), "restored stream: old")
	s.says("stream copies old", "backup: "+store)
	other.says("stream copies users", "mirror source: "+s.node.Addr().String())

	s.says("stream copies users --forget " + store)
	s.fails(1, []string{"stream", "copies", "users", "--forget", store}, "has no backup")
	s.fails(2, []string{"stream", "copies", "users", "--forget", ""}, "is empty")
	var got purged
	sure(0, json.Unmarshal([]byte(s.ok("stream", "purge", "users", "--subject", "users.ben", "--dry-run", "--json")), &got))
	if len(got.Copies) != 3 || got.Copies[0].Place != "dead.ben" || got.Partial {
		t.Errorf("%+v", got)
	}
}
