package kafka

import (
	"context"
	"fmt"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

func TestGoClients(t *testing.T) { testClients(t, franzGo, saramaGo, kafkaGo) }

func TestOtherClients(t *testing.T) {
	testClients(t, kafkaJS, platformatic, kcat, confluent, librdkafka)
}

func testClients(t *testing.T, clients ...client) {
	t.Parallel()
	p := &proxy{t: t}
	if os.Getenv("ACCEPT_KFAKE") != "" {
		testPlain(t, startKfake(t, p), p, clients)
		return
	}
	t.Run("plain", func(t *testing.T) {
		t.Parallel()
		testPlain(t, startCluster(t, harness.ClusterConfig{Place: func(_ int, node *harness.Config) {
			node.Address = harness.FreeAddress(t)
			node.Flags = append(node.Flags, "--advertise", p.port(node.Address).String())
		}}, ""), p, clients)
	})
	t.Run("secure", func(t *testing.T) {
		t.Parallel()
		testSecure(t, clients)
	})
}

// testPlain takes all clients through each step at the same time, so that one kill serves them all.
func testPlain(t *testing.T, c *cluster, p *proxy, clients []client) {
	var all scenarios
	for _, client := range clients {
		all = append(all, newScenario(t, c, client, c.access, client.name))
	}
	all.step(t, "codecs", func(t *testing.T, s *scenario) {
		for _, codec := range s.codecs {
			if s.send(t, codec); !p.saw(s.topic, codec) && c.nodes != nil { // kfake lacks Produce 0, so librdkafka 2.0 uses only zstd
				t.Errorf("the client has not used %s", codec)
			}
		}
		s.join()
		s.catchUp(t)
	})
	all.step(t, "two topics", testTwoTopics)
	all.step(t, "resume", func(t *testing.T, s *scenario) {
		s.leave(t)
		s.sendFile(t, "../../docs/protocol.md")
		s.join()
		s.catchUp(t)
	})
	all.step(t, "lost answer", func(t *testing.T, s *scenario) {
		if !s.idempotent { // it would store the batch twice, as with Kafka
			return
		}
		lost := p.loseAnswer(s.topic)
		s.send(t, "none")
		select {
		case <-lost:
		default:
			t.Fatal("the proxy has lost no answer")
		}
		s.catchUp(t)
	})
	if c.nodes == nil { // kfake erases nothing, and has no process to kill
		return
	}
	all.step(t, "gap", func(t *testing.T, s *scenario) {
		s.leave(t)
		s.sendErased(t)
		s.send(t, "none")
		s.sendErased(t)
		c.tidewire(t, "stream", "purge", s.topic, "--key", erasedKey, "--yes="+s.topic)
		s.join()
		s.catchUp(t) // now the member waits at a gap that ends the partition
		s.send(t, "none")
		s.catchUp(t)
	})
	p.kill(c.coordinator(t))
	await(t, func() error { return c.allLed(t) }) // some producers give up after a few tries
	all.step(t, "new coordinator", func(t *testing.T, s *scenario) {
		s.repeats = true
		s.send(t, "none")
		s.catchUp(t)
		s.leave(t)
	})
}

// testTwoTopics has one member read two topics. Some clients tell topics apart only by their ids.
func testTwoTopics(t *testing.T, s *scenario) {
	topics := []string{s.topic + "-orders", s.topic + "-payments"}
	var sent, got []string
	for _, topic := range topics {
		s.cluster.createTopic(t, topic)
		var records []record
		for i := range 16 {
			r := record{key: fmt.Sprint("key-", i), value: fmt.Sprint(topic, "/", i)}
			records, sent = append(records, r), append(sent, topic+":"+r.value)
		}
		must(t, s.produce(harness.Context(t), s.access, topic, "none", records))
	}
	ctx, stop := context.WithCancel(harness.Context(t))
	defer stop()
	var mu sync.Mutex
	must(t, s.consume(ctx, s.access, topics, s.topic+"-both", func(r record) {
		mu.Lock()
		defer mu.Unlock()
		if got = append(got, r.topic+":"+r.value); len(got) == len(sent) {
			stop()
		}
	}))
	slices.Sort(sent)
	if slices.Sort(got); !slices.Equal(got, sent) {
		t.Errorf("the member read %v, want %v", got, sent)
	}
}

// testSecure has each client use TLS, with a certificate and with a token. Neither is that of an administrator.
func testSecure(t *testing.T, clients []client) {
	certs := filepath.Join(harness.Dir(t), "certs")
	harness.Command{Args: []string{tidewire, "cert", "init", "--certs", certs}}.Run(t)
	harness.Command{Args: []string{tidewire, "cert", "client", "shop", "--certs", certs}}.Run(t)
	c := startCluster(t, harness.ClusterConfig{}, certs)
	token := strings.TrimSpace(c.tidewire(t, "token", "create", "shop"))
	c.tidewire(t, "acl", "allow", "shop", "publish,read", "shop.>")
	var all scenarios
	for _, client := range clients {
		all = append(all, newScenario(t, c, client, c.withCertificate(filepath.Join(certs, "clients", "shop")), "shop."+client.name+"-certificate"),
			newScenario(t, c, client, c.withToken(token), "shop."+client.name+"-token"))
	}
	all.step(t, "group", func(t *testing.T, s *scenario) {
		s.send(t, "none")
		s.join()
		s.catchUp(t)
		s.leave(t)
	})
}

type scenarios []*scenario

// step runs a subtest for each scenario, all at once. If one fails, the test ends.
func (all scenarios) step(t *testing.T, name string, do func(*testing.T, *scenario)) {
	var running sync.WaitGroup
	for _, s := range all {
		running.Go(func() { t.Run(name+"/"+s.topic, func(t *testing.T) { do(t, s) }) })
	}
	if running.Wait(); t.Failed() {
		t.FailNow()
	}
}

// scenario is one client with a topic and a group, which have the same name. What the client reads must be what it has sent.
type scenario struct {
	client
	cluster *cluster
	access  access
	topic   string
	repeats bool // records may come again

	sent    map[string][]string // values by key
	matched map[string]int      // by key: how many of them have come
	next    [partitions]int64   // the offset after the last record that has come

	stop  context.CancelFunc // nil while there is no member
	came  chan record
	ended chan error
}

func newScenario(t *testing.T, c *cluster, client client, a access, topic string) *scenario {
	c.createTopic(t, topic)
	s := &scenario{client: client, cluster: c, access: a, topic: topic, sent: make(map[string][]string), matched: make(map[string]int)}
	t.Cleanup(func() { s.leave(t) })
	return s
}

// send produces three records for each of 16 keys. The values are long and dull, because clients do not compress what gets no smaller.
func (s *scenario) send(t *testing.T, codec string) {
	t.Helper()
	var records []record
	for i := range 48 {
		key := fmt.Sprint("key-", i%16)
		value := fmt.Sprintf("%s/%d/%s", key, len(s.sent[key]), strings.Repeat(codec, 40))
		records, s.sent[key] = append(records, record{key: key, value: value}), append(s.sent[key], value)
	}
	if err := s.produce(harness.Context(t), s.access, s.topic, codec, records); err != nil {
		t.Fatalf("produce with %s: %v", codec, err)
	}
}

// sendFile produces a record for each line of a file. It escapes the lines, because no value may have a space.
func (s *scenario) sendFile(t *testing.T, path string) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	var records []record
	for line := range strings.Lines(string(text)) {
		key, value := fmt.Sprint("key-", len(records)%16), url.QueryEscape(line)
		records, s.sent[key] = append(records, record{key: key, value: value}), append(s.sent[key], value)
	}
	must(t, s.produce(harness.Context(t), s.access, s.topic, "none", records))
}

const erasedKey = "erased"

// sendErased produces records that must never come.
func (s *scenario) sendErased(t *testing.T) {
	t.Helper()
	must(t, s.produce(harness.Context(t), s.access, s.topic, "none", []record{{key: erasedKey, value: "one"}, {key: erasedKey, value: "two"}}))
}

// join starts a member of the group.
func (s *scenario) join() {
	ctx, stop := context.WithCancel(context.Background())
	came, ended := make(chan record, 10_000), make(chan error, 1) // more than a scenario sends
	s.stop, s.came, s.ended = stop, came, ended
	go func() { ended <- s.consume(ctx, s.access, []string{s.topic}, s.topic, func(r record) { came <- r }) }()
}

// leave ends the member, if there is one. No record may have come since catchUp.
func (s *scenario) leave(t *testing.T) {
	t.Helper()
	if s.stop == nil {
		return
	}
	s.stop()
	s.stop = nil
	if err := <-s.ended; err != nil {
		t.Error(err)
	}
	s.check(t)
}

// catchUp waits until the member has got all records that were sent, and has committed them.
func (s *scenario) catchUp(t *testing.T) {
	t.Helper()
	await(t, func() error {
		if s.check(t); len(s.ended) > 0 {
			s.leave(t)
			t.Fatal("the member has ended")
		}
		for key, values := range s.sent {
			if s.matched[key] < len(values) {
				return fmt.Errorf("%d of %d records of %s have come", s.matched[key], len(values), key)
			}
		}
		offsets, err := s.cluster.committed(t, s.topic, s.topic)
		for p, next := range s.next {
			if next == 0 {
				t.Fatalf("no record was in partition %d", p)
			}
			if offsets[p] < next { // a client may commit the end of a gap
				return fmt.Errorf("the group has committed %v and read up to %v (%v)", offsets, s.next, err)
			}
		}
		return nil
	})
}

// check compares the records that have come since its last call with those that were sent: each key has them once, and in order.
func (s *scenario) check(t *testing.T) {
	t.Helper()
	header := headerName + "=" + headerValue
	if s.noHeaders {
		header = ""
	}
	for len(s.came) > 0 {
		r := <-s.came
		switch due := s.sent[r.key][s.matched[r.key]:]; {
		case r.offset < s.next[r.partition] && s.repeats:
		case r.offset < s.next[r.partition] || len(due) == 0 || r.value != due[0] || r.header != header:
			t.Fatalf("after the offsets %v and %d records of its key came %+v", s.next, s.matched[r.key], r)
		default:
			s.matched[r.key]++
			s.next[r.partition] = r.offset + 1
		}
	}
}
