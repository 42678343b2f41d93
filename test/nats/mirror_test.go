package accept

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// moving is a NATS server, and nodes to which its streams move.
type moving struct {
	t        *testing.T
	old, new *servers
	from, to jetstream.JetStream
	names    *strings.Replacer // gives the hosts of the guide their addresses
}

func newMoving(t *testing.T, nodes int) *moving {
	m := &moving{t: t}
	start := func(binary string, count int) (*servers, jetstream.JetStream) {
		s, err := startServers(binary, count)
		must(t, err)
		t.Cleanup(s.stop)
		nc, err := nats.Connect(s.nodes[count-1].url(), nats.ReconnectWait(50*time.Millisecond), nats.MaxReconnects(-1))
		must(t, err)
		t.Cleanup(nc.Close)
		js, err := jetstream.New(nc)
		must(t, err)
		return s, js
	}
	m.old, m.from = start("../../build/nats-server", 1)
	m.new, m.to = start(tidewire, nodes)
	m.names = strings.NewReplacer("old:4222", m.old.nodes[0].address, "new:7420", m.new.nodes[0].own, "new:4222", m.new.nodes[0].address)
	return m
}

// mirrorRun is a tidewire that runs.
type mirrorRun struct {
	*exec.Cmd
	mu   sync.Mutex
	said bytes.Buffer
}

func (c *mirrorRun) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.said.Write(b)
}

func (c *mirrorRun) output() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.said.String()
}

func (m *moving) start(line string) *mirrorRun {
	c := &mirrorRun{Cmd: exec.CommandContext(limited(m.t), tidewire, strings.Fields(m.names.Replace(line))[1:]...)}
	c.Stdout, c.Stderr, c.Env = c, c, []string{"XDG_CONFIG_HOME=" + m.t.TempDir()}
	must(m.t, c.Start())
	m.t.Cleanup(func() { _ = c.Process.Kill(); _ = c.Wait() })
	return c
}

// ends waits for a command, which must end with this code and have said these words.
func (m *moving) ends(c *mirrorRun, code int, words string) string {
	m.t.Helper()
	if _ = c.Wait(); c.ProcessState.ExitCode() != code || !strings.Contains(c.output(), words) {
		m.t.Fatalf("%s: exit code %d, want %d and %q:\n%s", c, c.ProcessState.ExitCode(), code, words, c.output())
	}
	return c.output()
}

// publish stores count messages at the source, each with a header.
func (m *moving) publish(subject string, count int) {
	for i := range count {
		_, err := m.from.PublishMsgAsync(&nats.Msg{Subject: subject, Data: fmt.Append(nil, i), Header: nats.Header{"Number": {fmt.Sprint(i), "again"}}},
			jetstream.WithStallWait(patience))
		must(m.t, err)
	}
	<-m.from.PublishAsyncComplete()
}

// messages describes all messages of a stream.
func (m *moving) messages(js jetstream.JetStream, stream string) (all []string) {
	c, err := js.OrderedConsumer(limited(m.t), stream, jetstream.OrderedConsumerConfig{})
	must(m.t, err)
	it, err := c.Messages()
	must(m.t, err)
	defer it.Stop()
	for {
		msg, err := it.Next(jetstream.NextMaxWait(patience))
		must(m.t, err)
		at := meta(m.t, msg)
		all = append(all, fmt.Sprint(at.Sequence.Stream, " ", at.Timestamp.UnixMilli(), " ", msg.Subject(), " ", msg.Headers(), " ", string(msg.Data())))
		if at.NumPending == 0 {
			return all
		}
	}
}

func (m *moving) same(stream string) {
	m.t.Helper()
	want, got := m.messages(m.from, stream), m.messages(m.to, stream)
	for i := range min(len(want), len(got)) {
		if got[i] != want[i] {
			m.t.Fatalf("the target has %s, and the source %s", got[i], want[i])
		}
	}
	if len(got) != len(want) {
		m.t.Fatalf("the target has %d messages, and the source %d", len(got), len(want))
	}
}

// reaches waits until the last sequence of a stream at the target is at least last.
func (m *moving) reaches(stream string, last uint64) {
	m.t.Helper()
	soon(m.t, fmt.Sprint("the target has sequence ", last), func() bool {
		s, err := m.to.Stream(limited(m.t), stream)
		return err == nil && s.CachedInfo().State.LastSeq >= last
	})
}

// TestClusterMirrorGuide runs the commands of the first part of the guide. Their output must have the lines that the guide shows.
func TestClusterMirrorGuide(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	orders, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: "ORDERS", Subjects: []string{"orders.>"}, MaxAge: time.Hour})
	must(t, err)
	m.publish("orders.new", 1000)
	billing, err := orders.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "billing", FilterSubject: "orders.new", AckWait: time.Minute, MaxDeliver: 7})
	must(t, err)
	must(t, next(t, billing).DoubleAck(ctx))
	config, err := m.from.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "config"})
	must(t, err)
	for _, key := range []string{"colour", "size", "colour"} {
		_, err = config.PutString(ctx, key, "old")
		must(t, err)
	}

	page, err := os.ReadFile("../../docs/guides/mirror.md")
	must(t, err)
	part, _, _ := strings.Cut(string(page), "## What does not carry over")
	var follower *mirrorRun
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)\n```\n\n```text\n(.*?)\n```").FindAllStringSubmatch(part, -1) {
		if strings.Contains(block[1], "promote") { // the programs have gone on meanwhile
			if _, err := m.to.Publish(ctx, "orders.new", nil); err == nil || !strings.Contains(err.Error(), "is a mirror") {
				t.Errorf("a publisher is told: %v", err)
			}
			must(t, next(t, billing).DoubleAck(ctx))
			next(t, billing)
			must(t, next(t, billing).DoubleAck(ctx))
			m.publish("orders.late", 1)
			must(t, config.Purge(ctx, "size"))
		}
		said := ""
		for line := range strings.Lines(block[1]) {
			if c := m.start(line); strings.HasPrefix(line, "tidewire mirror ORDERS") {
				follower = c
				soon(t, "the mirror is up to date", func() bool { said = c.output(); return strings.Contains(said, "up to date") })
			} else {
				said += m.ends(c, 0, "")
			}
		}
		for want := range strings.SplitSeq(m.names.Replace(block[2]), "\n") {
			if !regexp.MustCompile("(?m)^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", ".*") + "$").MatchString(said) {
				t.Errorf("%s\ndoes not print %q:\n%s", block[1], want, said)
			}
		}
		if strings.Contains(block[1], "promote") && !strings.Contains(said, "consumer ORDERS.billing gets up to 1 record that it has acked") {
			t.Errorf("promote is silent about the ack above the floor:\n%s", said)
		}
	}
	m.ends(follower, 0, "was promoted")

	m.same("ORDERS")
	if ack, err := m.to.Publish(ctx, "orders.new", nil); err != nil || ack.Sequence != 1002 {
		t.Errorf("publish: %+v, %v", ack, err)
	}
	billing, err = m.to.Consumer(ctx, "ORDERS", "billing")
	must(t, err)
	if c, at := billing.CachedInfo().Config, meta(t, next(t, billing)); c.AckWait != time.Minute || c.MaxDeliver != 7 || at.Sequence.Stream != 3 {
		t.Errorf("billing goes on at %d, with %+v", at.Sequence.Stream, c)
	}
	config, err = m.to.KeyValue(ctx, "config")
	must(t, err)
	if revision, err := config.Update(ctx, "colour", []byte("new"), 3); err != nil || revision != 5 {
		t.Errorf("update: revision %d, %v", revision, err)
	}
	if keys, err := config.Keys(ctx); err != nil || len(keys) != 1 {
		t.Errorf("keys: %v, %v", keys, err)
	}
}

// The mirror is killed, the source restarts, and the node dies through which the mirror writes. The source has gaps, a high first sequence,
// and messages of a subject that it has lost.
func TestClusterMirrorSurvives(t *testing.T) {
	m, ctx := newMoving(t, 3), limited(t)
	const first, line = 5_000_000_000, "tidewire mirror LOG --from nats://old:4222 --to new:7420 --interval 20ms"
	config := jetstream.StreamConfig{Name: "LOG", Subjects: []string{"log.>", "gone.>"}, FirstSeq: first, MaxConsumers: 10} // so the mirror gets single messages
	log, err := m.from.CreateStream(ctx, config)
	must(t, err)
	m.publish("gone.a", 10)
	m.publish("log.purged", 3000)
	m.publish("log.a", 5000)
	must(t, log.Purge(ctx, jetstream.WithPurgeSubject("log.purged")))
	must(t, log.DeleteMsg(ctx, first+4000))
	config.Subjects = []string{"log.>"}
	_, err = m.from.UpdateStream(ctx, config)
	must(t, err)

	c := m.start(line)
	m.reaches("LOG", first)
	must(t, c.Process.Kill())
	c = m.start(line)
	m.reaches("LOG", first+8009)
	m.old.nodes[0].end(os.Interrupt)
	soon(t, "the mirror says that the source is down", func() bool { return strings.Contains(c.output(), "trying again: source") })
	must(t, m.old.nodes[0].start())
	m.new.nodes[0].kill()
	ctx = limited(t)
	config.Subjects = []string{"log.>", "more"}
	soon(t, "the source is back", func() bool { _, err := m.from.UpdateStream(ctx, config); return err == nil })
	m.publish("more", 100)
	m.reaches("LOG", first+8109)
	m.same("LOG")

	must(t, m.from.DeleteStream(ctx, "LOG"))
	_, err = m.from.CreateStream(ctx, config)
	must(t, err)
	m.ends(c, 1, "recreated")
	m.old.nodes[0].kill()
	m.ends(m.start("tidewire mirror promote LOG --from nats://old:4222 --yes --to "+m.new.nodes[1].own), 0, "it is not known how many records are missing")
}

func TestClusterMirrorKindsOfStreams(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	const sides = " --from nats://old:4222 --to new:7420 --to-nats new:4222"
	_, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: "ECHO", RePublish: &jetstream.RePublish{Source: "ECHO", Destination: "again"}})
	must(t, err)
	m.ends(m.start("tidewire mirror ECHO"+sides), 1, "a setting of the stream: the target cannot have it: Tidewire does not republish")
	if _, err := m.to.Stream(ctx, "ECHO"); err == nil {
		t.Error("a refused stream was created")
	}

	files, err := m.from.CreateObjectStore(ctx, jetstream.ObjectStoreConfig{Bucket: "files"})
	must(t, err)
	content := bytes.Repeat([]byte("0123456789"), 300_000)
	_, err = files.PutBytes(ctx, "large", content)
	must(t, err)
	m.ends(m.start("tidewire mirror OBJ_files --once"+sides), 0, "up to date")
	must(t, files.UpdateMeta(ctx, "large", jetstream.ObjectMeta{Name: "renamed"}))
	m.ends(m.start("tidewire mirror promote OBJ_files --yes"+sides), 0, "the target holds 1 message more than the source")
	files, err = m.to.ObjectStore(ctx, "files")
	must(t, err)
	if err := files.Delete(ctx, "large"); !errors.Is(err, jetstream.ErrObjectNotFound) {
		t.Errorf("deleting the old name: %v", err)
	}
	if got, err := files.GetBytes(ctx, "renamed"); err != nil || !bytes.Equal(got, content) {
		t.Errorf("the object has %d bytes: %v", len(got), err)
	}

	jobs, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: "JOBS", Retention: jetstream.WorkQueuePolicy})
	must(t, err)
	m.publish("JOBS", 3)
	worker, err := jobs.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "worker"})
	must(t, err)
	m.ends(m.start("tidewire mirror JOBS --from nats://old:4222 --to new:7420"), 2, "give --to-nats")
	m.ends(m.start("tidewire mirror JOBS --once"+sides), 0, "3 records and 1 consumer")
	must(t, next(t, worker).DoubleAck(ctx))
	m.ends(m.start("tidewire mirror promote JOBS --yes"+sides), 0, "no record is missing")
	worker, err = m.to.Consumer(ctx, "JOBS", "worker")
	must(t, err)
	if job := next(t, worker); meta(t, job).Sequence.Stream != 2 || job.Headers().Get("Tidewire-Missed") != "" {
		t.Errorf("the worker goes on with %+v, %v", meta(t, job), job.Headers())
	}

	soon(t, "the finished job is gone", func() bool {
		s, err := m.to.Stream(ctx, "JOBS")
		return err == nil && s.CachedInfo().State.Msgs == 2
	})

	// The messages come before the consumer that is interested in them. They are read in several steps, and there is a gap.
	for name, policy := range map[string]jetstream.RetentionPolicy{"WANTED": jetstream.InterestPolicy, "KEPT": jetstream.LimitsPolicy} {
		s, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: name, Retention: policy})
		must(t, err)
		c, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "reader"})
		must(t, err)
		m.publish(name, 300)
		must(t, s.DeleteMsg(ctx, 2))
		must(t, next(t, c).DoubleAck(ctx))
		m.ends(m.start("tidewire mirror "+name+" --once"+sides), 0, "up to date")
		m.ends(m.start("tidewire mirror promote "+name+" --yes"+sides), 0, "no record is missing")
		c, err = m.to.Consumer(ctx, name, "reader")
		must(t, err)
		if at := meta(t, next(t, c)); at.Sequence.Stream != 3 || at.NumPending != 297 {
			t.Errorf("%s: the reader goes on with %+v", name, at)
		}
	}

	// Consumers that begin later than the stream does.
	config := jetstream.StreamConfig{Name: "DONE"}
	done, err := m.from.CreateStream(ctx, config)
	must(t, err)
	m.publish("DONE", 3)
	fresh, err := done.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "fresh", DeliverPolicy: jetstream.DeliverNewPolicy})
	must(t, err)
	m.publish("DONE", 2)
	next(t, fresh)
	_, err = done.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "later", DeliverPolicy: jetstream.DeliverByStartSequencePolicy, OptStartSeq: 5})
	must(t, err)
	_, err = done.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "last", DeliverPolicy: jetstream.DeliverLastPerSubjectPolicy, FilterSubject: "DONE"})
	must(t, err)
	m.publish("DONE", 2)
	config.Sealed = true
	_, err = m.from.UpdateStream(ctx, config)
	must(t, err)
	m.ends(m.start("tidewire mirror DONE --once"+sides), 0, "7 records and 3 consumers")
	m.ends(m.start("tidewire mirror promote DONE --yes"+sides), 0, "is sealed")
	for name, want := range map[string]uint64{"fresh": 4, "later": 5, "last": 5} {
		c, err := m.to.Consumer(ctx, "DONE", name)
		must(t, err)
		if at := meta(t, next(t, c)); at.Sequence.Stream != want || at.NumPending != 7-want {
			t.Errorf("%s goes on with %+v, want sequence %d", name, at, want)
		}
	}
}

// Messages that only the source has deleted count for the limits of the target.
func TestClusterMirrorNoticesDropped(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	const sides = " --from nats://old:4222 --to new:7420"
	for _, config := range []jetstream.StreamConfig{{Name: "COUNT", MaxMsgs: 3}, {Name: "EACH", MaxMsgsPerSubject: 3}} {
		name := config.Name
		config.Subjects = []string{name + ".*"}
		s, err := m.from.CreateStream(ctx, config)
		must(t, err)
		m.publish(name+".other", 1)
		m.publish(name+".a", 3)
		m.ends(m.start("tidewire mirror "+name+" --once"+sides), 0, "up to date")
		must(t, s.DeleteMsg(ctx, 4))
		m.publish(name+".a", 1)
		m.ends(m.start("tidewire mirror promote "+name+" --yes"+sides), 1, "has dropped records that the source holds: 1 message, from sequence 2 on")

		m.ends(m.start("tidewire stream rm "+name+" --yes --server new:7420"), 0, name)
		m.ends(m.start("tidewire mirror "+name+" --once"+sides), 0, "up to date")
		m.publish(name+".a", 1) // both sides drop a message
		m.ends(m.start("tidewire mirror promote "+name+" --yes"+sides), 0, "no record is missing")
		m.same(name)
	}
}

// A key whose deletion the source has removed before the mirror saw it prevents the promotion. A wrong source promotes nothing.
func TestClusterMirrorNoticesDeletedKey(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	const sides = " --from nats://old:4222 --to new:7420"
	kv, err := m.from.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "b"})
	must(t, err)
	for _, key := range []string{"stays", "goes"} {
		_, err = kv.PutString(ctx, key, "a value")
		must(t, err)
	}
	m.ends(m.start("tidewire mirror KV_b --once"+sides), 0, "up to date")
	other := newMoving(t, 1).old.nodes[0].url()
	m.ends(m.start("tidewire mirror promote KV_b --yes --to new:7420 --from "+other), 1, "there is no such stream")
	must(t, errors.Join(kv.Delete(ctx, "goes"), kv.PurgeDeletes(ctx, jetstream.DeleteMarkersOlderThan(-1))))
	m.ends(m.start("tidewire mirror promote KV_b --yes"+sides), 1, `the source has deleted: "$KV.b.goes", 1 key in all`)
	m.ends(m.start("tidewire stream purge KV_b --subject $KV.b.goes --yes --server new:7420"), 0, "KV_b")
	m.ends(m.start("tidewire mirror promote KV_b --yes"+sides), 0, "no record is missing")
}

// The source loses its newest messages, as after a power cut, and gives their sequences to others.
func TestClusterMirrorNoticesLoss(t *testing.T) {
	m, ctx := newMoving(t, 1), limited(t)
	const line = "tidewire mirror LOG --from nats://old:4222 --to new:7420 --once"
	data, saved := filepath.Join(m.old.dir, "jetstream"), t.TempDir()
	whileDown := func(change func() error) {
		m.old.nodes[0].end(os.Interrupt)
		must(t, change())
		must(t, m.old.nodes[0].start())
		soon(t, "the source is back", func() bool { return m.from.Conn().FlushTimeout(time.Second) == nil })
	}
	_, err := m.from.CreateStream(ctx, jetstream.StreamConfig{Name: "LOG"})
	must(t, err)
	m.publish("LOG", 2)
	whileDown(func() error { return os.CopyFS(saved, os.DirFS(data)) })
	m.publish("LOG", 2)
	m.ends(m.start(line), 0, "copied 4 records")
	whileDown(func() error { return errors.Join(os.RemoveAll(data), os.CopyFS(data, os.DirFS(saved))) })
	m.ends(m.start(line), 1, "ends at offset 2 there, and at 4 in the mirror")
	m.publish("LOG", 3)
	m.ends(m.start(line), 1, "another record at offset 3")
}
