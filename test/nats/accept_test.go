// Package accept says, as a client would see it, what a server must do for programs written for NATS.
//
// The tests share nothing with the server but the protocol. Their names begin with what they are about: Core needs no streams; Publish, Consume and KV
// need JetStream; CLI runs the `nats` command; Other runs other programs;
// Cluster needs nodes of Tidewire; Same compares Tidewire with a NATS server.
// Each makes streams of its own and deletes them.
//
//	go test .                                                      against build/tidewire, which the tests start
//	ACCEPT_NODES=3 go test .                                       against a cluster of three nodes; each connection goes to the next node
//	ACCEPT_SERVER=../../build/nats-server go test .                against a NATS server
//	ACCEPT_URL=nats://127.0.0.1:4222 go test -run 'Core|Publish' . against a server that runs
package accept

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nuid"
)

// patience is for what should come at once: only a test that fails waits so long.
const patience = 20 * time.Second

var (
	urls  []string // of all nodes
	url   string   // of the last one
	pages string   // the address of its monitoring pages; empty with ACCEPT_URL
	turns atomic.Uint64
)

func TestMain(m *testing.M) {
	for _, entry := range os.Environ() { // a developer's settings must not reach the nodes
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "TIDEWIRE_") {
			_ = os.Unsetenv(name)
		}
	}
	stop := func() {}
	if given := os.Getenv("ACCEPT_URL"); given != "" {
		urls = strings.Split(given, ",")
	} else {
		count, err := strconv.Atoi(cmp.Or(os.Getenv("ACCEPT_NODES"), "1"))
		var s *servers
		if err == nil {
			s, err = startServers(cmp.Or(os.Getenv("ACCEPT_SERVER"), tidewire), max(count, 1))
		}
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
		for _, n := range s.nodes {
			urls, pages = append(urls, n.url()), "http://"+n.own
		}
		stop = s.stop
	}
	url = urls[len(urls)-1]
	if os.Getenv("ACCEPT_SERVER") != "" && os.Getenv("ACCEPT_URL") == "" {
		if err := keepOneStream(); err != nil {
			stop()
			fmt.Fprintln(os.Stderr, err)
			os.Exit(2)
		}
	}
	code := m.Run()
	stop()
	os.Exit(code)
}

// keepOneStream makes a stream that no test deletes. After the last stream is deleted, nats-server removes their directory in the background. A stream
// that is made at that moment fails with error 10049.
func keepOneStream() error {
	nc, err := nats.Connect(url, nats.Timeout(patience))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(patience))
	if err == nil {
		_, err = js.CreateStream(context.Background(), jetstream.StreamConfig{Name: fresh()})
	}
	return err
}

// connect gives a connection that ends with the test. An error that the server reports by itself fails the test.
func connect(t *testing.T, options ...nats.Option) *nats.Conn {
	t.Helper()
	options = append([]nats.Option{
		nats.Name(t.Name()), nats.Timeout(patience), nats.IgnoreDiscoveredServers(), nats.NoReconnect(),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { t.Errorf("the client was told: %v", err) }),
	}, options...)
	url := urls[turns.Add(1)%uint64(len(urls))]
	nc, err := nats.Connect(url, options...)
	if err != nil {
		t.Fatalf("connecting to %s: %v", url, err)
	}
	t.Cleanup(nc.Close)
	return nc
}

// limited gives a context for calls that should take no time.
func limited(t *testing.T) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), 4*patience)
	t.Cleanup(cancel)
	return ctx
}

// fresh gives a token that no other test, and no other run, has.
func fresh() string { return "accept" + nuid.Next()[14:] }

// made is a stream of one test.
type made struct {
	jetstream.Stream
	t      *testing.T
	nc     *nats.Conn
	js     jetstream.JetStream
	ctx    context.Context
	name   string
	prefix string // of its subjects, with the dot
}

// stream makes a stream, deleted after the test, that captures everything below a prefix of its own.
func stream(t *testing.T, edit ...func(*jetstream.StreamConfig)) *made {
	t.Helper()
	m, err := tryStream(t, edit...)
	if err != nil {
		t.Fatalf("making a stream: %v", err)
	}
	return m
}

func tryStream(t *testing.T, edit ...func(*jetstream.StreamConfig)) (*made, error) {
	t.Helper()
	m := &made{t: t, nc: connect(t), ctx: limited(t), name: fresh()}
	m.prefix = m.name + "."
	var err error
	if m.js, err = jetstream.New(m.nc); err != nil {
		t.Fatal(err)
	}
	cfg := jetstream.StreamConfig{Name: m.name, Subjects: []string{m.prefix + ">"}}
	for _, e := range edit {
		e(&cfg)
	}
	if m.Stream, err = m.js.CreateStream(m.ctx, cfg); err == nil {
		deleteAfter(t, m.name)
	}
	return m, err
}

// deleteAfter deletes a stream at the end of the test, over a connection of its own.
func deleteAfter(t *testing.T, name string) {
	t.Cleanup(func() {
		nc, err := nats.Connect(url, nats.Timeout(patience), nats.IgnoreDiscoveredServers())
		if err != nil {
			t.Errorf("stream %s is left behind: %v", name, err)
			return
		}
		defer nc.Close()
		js, _ := jetstream.New(nc)
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		defer cancel()
		if err := js.DeleteStream(ctx, name); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
			t.Errorf("stream %s is left behind: %v", name, err)
		}
	})
}

// publish stores a record below the stream's prefix and returns its sequence.
func (m *made) publish(subject, data string, options ...jetstream.PublishOpt) uint64 {
	m.t.Helper()
	began := time.Now()
	ack, err := m.js.Publish(m.ctx, m.prefix+subject, []byte(data), options...)
	if err != nil {
		m.t.Fatalf("publishing %.20q to %s, for %v: %v", data, subject, time.Since(began), err)
	}
	if ack.Stream != m.name {
		m.t.Fatalf("the ack names stream %q, want %q", ack.Stream, m.name)
	}
	return ack.Sequence
}

// fill publishes the numbers 1 to n to one subject.
func (m *made) fill(subject string, n int) {
	m.t.Helper()
	for i := 1; i <= n; i++ {
		m.publish(subject, fmt.Sprint(i))
	}
}

// state asks the server how the stream stands.
func (m *made) state() jetstream.StreamState {
	m.t.Helper()
	info, err := m.Info(m.ctx)
	if err != nil {
		m.t.Fatalf("stream info: %v", err)
	}
	return info.State
}

// consumer makes a consumer of the stream.
func (m *made) consumer(cfg jetstream.ConsumerConfig) jetstream.Consumer {
	m.t.Helper()
	c, err := m.CreateConsumer(m.ctx, cfg)
	if err != nil {
		m.t.Fatalf("making a consumer: %v", err)
	}
	return c
}

// next takes one record from a consumer, and fails the test if none comes.
func next(t *testing.T, c jetstream.Consumer) jetstream.Msg {
	t.Helper()
	msg, err := c.Next(jetstream.FetchMaxWait(patience))
	if err != nil {
		t.Fatalf("no record came: %v", err)
	}
	return msg
}

// none fails the test if the consumer has a record at once.
func none(t *testing.T, c jetstream.Consumer, why string) {
	t.Helper()
	batch, err := c.FetchNoWait(1)
	if err != nil {
		t.Fatal(err)
	}
	for msg := range batch.Messages() {
		t.Errorf("%s, yet %q came", why, msg.Data())
	}
	if err := batch.Error(); err != nil {
		t.Errorf("an empty fetch ended with %v", err)
	}
}

// whatIsThere takes up to n records without waiting for new ones. Unlike FetchNoWait, it gives the server more than a second.
func (m *made) whatIsThere(consumer string, n int) (all []*nats.Msg) {
	m.t.Helper()
	sub, err := m.nc.SubscribeSync(nats.NewInbox())
	must(m.t, err)
	defer func() { must(m.t, sub.Unsubscribe()) }()
	must(m.t, m.nc.PublishRequest("$JS.API.CONSUMER.MSG.NEXT."+m.name+"."+consumer, sub.Subject, fmt.Appendf(nil, `{"batch":%d,"no_wait":true}`, n)))
	for len(all) < n {
		msg, err := sub.NextMsg(patience)
		if must(m.t, err); msg.Header.Get("Status") != "" {
			break
		}
		all = append(all, msg)
	}
	return all
}

// meta is what stands beside a delivered record.
func meta(t *testing.T, msg jetstream.Msg) *jetstream.MsgMetadata {
	t.Helper()
	md, err := msg.Metadata()
	if err != nil {
		t.Fatalf("metadata of %q: %v", msg.Reply(), err)
	}
	return md
}

// collect reads n records of a callback or iterator from a channel, and fails the test if they do not come.
func collect[T any](t *testing.T, from <-chan T, n int) []T {
	t.Helper()
	var got []T
	late := time.After(patience)
	for len(got) < n {
		select {
		case v := <-from:
			got = append(got, v)
		case <-late:
			t.Fatalf("%d of %d came", len(got), n)
		}
	}
	return got
}

// soon waits until the server says what it should.
func soon(t *testing.T, what string, so func() bool) {
	t.Helper()
	if !within(patience, so) {
		t.Fatalf("after %v it is not so that %s", patience, what)
	}
}

func within(d time.Duration, so func() bool) bool {
	for end := time.Now().Add(d); !so(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			return false
		}
	}
	return true
}

// refused checks that err is the server's own refusal, with a number and words.
func refused(t *testing.T, what string, err error, code jetstream.ErrorCode) {
	t.Helper()
	var api *jetstream.APIError
	switch {
	case err == nil:
		t.Errorf("%s was not refused", what)
	case !errors.As(err, &api):
		t.Errorf("%s: the server did not say why: %v", what, err)
	case code != 0 && api.ErrorCode != code:
		t.Errorf("%s: error %d (%s), want %d", what, api.ErrorCode, api.Description, code)
	case strings.TrimSpace(api.Description) == "":
		t.Errorf("%s: error %d has no description", what, api.ErrorCode)
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
