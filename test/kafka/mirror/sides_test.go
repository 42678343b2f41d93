// Package mirror tests `tidewire mirror` with kfake as the Kafka cluster. The target is a real node, which the tests read as Kafka's clients do.
package mirror

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	tidewire = "../../../build/tidewire"
	patience = time.Minute
)

// shared is the address of the node that most tests use.
var shared string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "mirror")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir)
	var stop func()
	if shared, stop, err = startNode(dir, true, "--streams-keep-interval", "200ms"); err != nil {
		panic(err)
	}
	defer stop()
	m.Run()
}

func startNode(dir string, kafka bool, args ...string) (address string, stop func(), err error) {
	node := exec.Command(tidewire, append([]string{"server", "--data", filepath.Join(dir, "data"), "--listen", "127.0.0.1:0", "--storage-segment-bytes", "4MiB"}, args...)...)
	var log bytes.Buffer
	node.Stderr, node.Env = &log, []string{fmt.Sprint("TIDEWIRE_KAFKA_ENABLED=", kafka)}
	out, err := node.StdoutPipe()
	if err == nil {
		err = node.Start()
	}
	if err != nil {
		return "", nil, fmt.Errorf("%w: `make build` builds it", err)
	}
	stop = func() { _ = node.Process.Kill(); _ = node.Wait() }
	if _, err := fmt.Fscanf(bufio.NewReader(out), "ready %s", &address); err != nil {
		stop()
		return "", nil, fmt.Errorf("the node does not start: %s", &log)
	}
	return address, stop, nil
}

// moving is a topic that moves from a Kafka cluster of its own to a node.
type moving struct {
	*testing.T
	ctx      context.Context
	topic    string
	kafka    *kfake.Cluster
	from, to string // addresses
	producer *kgo.Client
	admin    *kadm.Client // of the source
	env      []string     // of the commands
}

var topics atomic.Int64

func newMoving(t *testing.T, partitions int32, settings map[string]string, options ...kfake.Opt) *moving {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	m := &moving{T: t, ctx: ctx, topic: fmt.Sprint("topic-", topics.Add(1)), to: shared, env: []string{"XDG_CONFIG_HOME=" + t.TempDir()}}
	var err error
	m.kafka, err = kfake.NewCluster(options...)
	m.must(err)
	t.Cleanup(m.kafka.Close)
	m.must(m.kafka.CreateTopic(m.topic, partitions, settings))
	m.from = strings.Join(m.kafka.ListenAddrs(), ",")
	m.connect()
	return m
}

// connect makes new clients of the source.
func (m *moving) connect(options ...kgo.Opt) {
	m.producer = m.client(m.from, options...)
	m.admin = kadm.NewClient(m.producer)
}

// ownNode gives the test a target of its own.
func (m *moving) ownNode(kafka bool, args ...string) {
	address, stop, err := startNode(m.TempDir(), kafka, args...)
	m.must(err)
	m.Cleanup(stop)
	m.to = address
}

func (m *moving) must(err error) {
	m.Helper()
	if err != nil {
		m.Fatal(err)
	}
}

func (m *moving) soon(what string, done func() bool) {
	m.Helper()
	for !done() {
		select {
		case <-time.After(10 * time.Millisecond):
		case <-m.ctx.Done():
			m.Fatal("still waiting until ", what)
		}
	}
}

func (m *moving) client(addresses string, options ...kgo.Opt) *kgo.Client {
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(strings.Split(addresses, ",")...), kgo.DefaultProduceTopic(m.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(50 * time.Millisecond), kgo.MetadataMinAge(10 * time.Millisecond), kgo.ProducerBatchMaxBytes(8 << 20)}, options...)...)
	m.must(err)
	m.Cleanup(c.Close)
	return c
}

func (m *moving) produce(records ...*kgo.Record) {
	m.Helper()
	m.must(m.producer.ProduceSync(m.ctx, records...).FirstErr())
}

// numbered returns records for a partition, with the values "NAME 0", "NAME 1" and so on.
func numbered(partition int32, name string, count int) (all []*kgo.Record) {
	for i := range count {
		all = append(all, &kgo.Record{Partition: partition, Key: fmt.Append(nil, "key ", i), Value: fmt.Append(nil, name, " ", i)})
	}
	return all
}

// begin writes records in a transaction, and returns the function that ends it.
func (m *moving) begin(records ...*kgo.Record) (end func(kgo.TransactionEndTry)) {
	c := m.client(m.from, kgo.TransactionalID(fmt.Sprint("transaction-", topics.Add(1))))
	m.must(c.BeginTransaction())
	m.must(c.ProduceSync(m.ctx, records...).FirstErr())
	return func(how kgo.TransactionEndTry) { m.must(c.EndTransaction(m.ctx, how)) }
}

// commit commits offsets of a group at the source, by partition.
func (m *moving) commit(group string, at map[int32]int64) {
	var all kadm.Offsets
	for partition, offset := range at {
		all.AddOffset(m.topic, partition, offset, -1)
	}
	m.must(m.admin.CommitAllOffsets(m.ctx, group, all))
}

// hasOffsets checks what a group has committed at the target.
func (m *moving) hasOffsets(group string, want map[int32]int64, options ...kgo.Opt) {
	m.Helper()
	found, err := kadm.NewClient(m.client(m.to, options...)).FetchOffsets(m.ctx, group)
	m.must(err)
	got := make(map[int32]int64)
	for partition, o := range found[m.topic] {
		if m.must(o.Err); o.At >= 0 {
			got[partition] = o.At
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		m.Errorf("group %s has the offsets %v, want %v", group, got, want)
	}
}

// poll returns the next records of a client, sorted, with everything that a program can see of them.
func (m *moving) poll(c *kgo.Client, count int) (all []string) {
	m.Helper()
	for len(all) < count {
		got := c.PollRecords(m.ctx, count-len(all))
		if err := got.Err(); err != nil {
			m.Fatalf("after %d of %d records: %v", len(all), count, err)
		}
		for r := range got.RecordsAll() {
			all = append(all, fmt.Sprintf("%d/%06d %d %#v %#v %#v", r.Partition, r.Offset, r.Timestamp.UnixMilli(), r.Key, r.Value, append([]kgo.RecordHeader{}, r.Headers...)))
		}
	}
	slices.Sort(all)
	return all
}

// same checks that the target has count records, and that a client gets the same from both sides.
func (m *moving) same(count int) {
	m.Helper()
	if got := strings.Count(m.ok("sub", m.topic, "--no-follow", "--format", "x"), "x"); got != count {
		m.Fatalf("the target has %d records, want %d", got, count)
	}
	m.sameFirst(count)
}

func (m *moving) sameFirst(count int) {
	m.Helper()
	want, got := m.poll(m.client(m.from, kgo.ConsumeTopics(m.topic)), count), m.poll(m.client(m.to, kgo.ConsumeTopics(m.topic)), count)
	for i := range want {
		if got[i] != want[i] {
			m.Fatalf("the target has\n%.500s\nand the source\n%.500s", got[i], want[i])
		}
	}
}

// stream is what `stream show` says.
type stream struct {
	Subjects   []string
	MaxAge     float64 `json:"max_age_s"`
	MaxBytes   int64   `json:"max_bytes"`
	KeepLatest int     `json:"keep_latest"`
	Source     string  `json:"mirror_of"`
	Largest    int     `json:"max_record_bytes"`
	Partitions []struct {
		First int64 `json:"first_offset"`
		Next  int64 `json:"next_offset"`
	}
}

func (m *moving) stream() (s stream) {
	m.must(json.Unmarshal([]byte(m.ok("stream", "show", m.topic, "--json")), &s))
	return s
}

// command is a tidewire that runs.
type command struct {
	*exec.Cmd
	mu   sync.Mutex
	said bytes.Buffer
}

func (c *command) Write(b []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.said.Write(b)
}

func (c *command) output() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.said.String()
}

func (m *moving) start(args ...string) *command {
	c := &command{Cmd: exec.CommandContext(m.ctx, tidewire, args...)}
	c.Stdout, c.Stderr, c.Env = c, c, append(slices.Clip(m.env), "TIDEWIRE_SERVER="+m.to)
	m.must(c.Start())
	m.Cleanup(func() { _ = c.Process.Kill(); _ = c.Wait() })
	return c
}

// ends waits for a command, which must end with this code and have said all these words.
func (m *moving) ends(c *command, code int, words ...string) string {
	m.Helper()
	if _ = c.Wait(); c.ProcessState.ExitCode() != code || slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(c.output(), w) }) {
		m.Fatalf("%s: exit code %d, want %d and %q:\n%s", c, c.ProcessState.ExitCode(), code, words, c.output())
	}
	return c.output()
}

func (m *moving) ok(args ...string) string {
	m.Helper()
	return m.ends(m.start(args...), 0)
}

func (m *moving) mirror(args ...string) *command {
	return m.start(append([]string{"mirror", m.topic, "--from", "kafka://" + m.from, "--interval", "10ms"}, args...)...)
}

// once copies what the source has. The command must say these words.
func (m *moving) once(words ...string) string {
	m.Helper()
	return m.ends(m.mirror("--once"), 0, words...)
}

func (m *moving) promote() *command {
	return m.start("mirror", "promote", m.topic, "--from", "kafka://"+m.from, "--yes")
}
