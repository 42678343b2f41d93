package test

import (
	"strconv"
	"strings"
	"syscall"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// exitDataDir is the exit code of a node that refuses its data directory.
const exitDataDir = 75

// TestSecondProcess starts a second node on a data directory that is in use. It must end and name the process of the first node, which must
// go on.
func TestSecondProcess(t *testing.T) {
	t.Parallel()
	first := harness.NewServer(t, harness.Config{})
	c := harness.Connect(t, first.Address())
	ctx := harness.Context(t)
	if _, err := c.Publish(ctx, client.Message{Subject: "first", Value: []byte("1")}); err != nil {
		t.Fatal(err)
	}
	second := harness.NewServer(t, harness.Config{Dir: first.Dir(), Manual: true})
	if err := second.TryStart(); err == nil {
		t.Fatal("two nodes run with one data directory")
	}
	if code := second.ExitCode(); code != exitDataDir {
		t.Errorf("exit code %d, want %d", code, exitDataDir)
	}
	if pid := strconv.Itoa(first.Pid()); !strings.Contains(second.Log(), pid) {
		t.Errorf("the second node's log does not name process %s:\n%s", pid, second.Log())
	}
	ack, err := c.Publish(ctx, client.Message{Subject: "first", Value: []byte("2")})
	if err != nil || ack.Offset != 1 {
		t.Errorf("publish to the first node afterwards: %v, %v", ack, err)
	}

	// After a kill the directory is free again.
	first.Kill()
	second.Start()
	c = harness.Connect(t, second.Address())
	if ack, err = c.Publish(ctx, client.Message{Subject: "first", Value: []byte("3")}); err != nil || ack.Offset != 2 {
		t.Errorf("publish to the second node after the first was killed: %v, %v", ack, err)
	}
}

// TestTerm stops a node with SIGTERM several times, under load. The node must tell its clients to go, answer what is in flight, and end
// with exit code 0. The clients must go on when the node is back.
func TestTerm(t *testing.T) {
	t.Parallel()
	seed := harness.Seed(t)
	s := harness.NewServer(t, harness.Config{})
	j := harness.NewJournal(seed, "term", 2)
	j.NewStream(t, s.Address())
	subscriber := harness.StartSubscriber(t, j, s.Address())
	var producers []*harness.Producer
	for _, records := range []int{1, 32} {
		producers = append(producers, harness.StartProducer(t, j, s.Address(), harness.ProducerConfig{BatchRecords: records, Tap: true}))
	}
	for range 3 {
		idle, err := harness.DialReader(s.Address())
		if err != nil {
			t.Fatal(err)
		}
		await(t, j, s, 5000)
		s.Signal(syscall.SIGTERM)
		if _, err := idle.AwaitGoaway(); err != nil {
			t.Errorf("no GOAWAY after SIGTERM: %v", err)
		}
		if code := s.ExitCode(); code != 0 {
			t.Fatalf("exit code %d after SIGTERM under load", code)
		}
		_ = idle.Close()
		unanswered := 0
		for _, p := range producers {
			n, err := p.Tap.AwaitDown(harness.Timeout)
			if err != nil {
				t.Fatal(err)
			}
			unanswered += n
		}
		t.Logf("%d batches were in flight and got no answer", unanswered)
		s.Start()
		if err := j.CheckLast(s.Address()); err != nil {
			t.Fatal(err)
		}
	}
	await(t, j, s, 5000)
	for _, p := range producers {
		p.Finish(t)
	}
	j.MustCheck(t, s.Address())
	noFailures(t, j)
	if _, err := subscriber.AwaitAll(s.Address()); err != nil {
		t.Error(err)
	}
}
