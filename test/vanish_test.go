//go:build linux && faults

package test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestVanishedClients cuts the connection between a node and some of its clients: a subscriber, a silent client, and one that has sent half
// a frame. No packet arrives any more, and no kernel reports that. The node must close all these connections long before TCP or the idle
// timeout would, and count the subscriber as vanished. Meanwhile another client publishes, and each of its records must be acknowledged.
// When the network works again, the subscriber must go on where it was, and miss nothing.
func TestVanishedClients(t *testing.T) {
	t.Parallel()
	network := harness.NewNetwork(t, 2)
	const near, far = 0, 1
	s := harness.NewServer(t, harness.Config{Address: network.Address(near), Wrapper: network.Wrapper(near), Flags: []string{"--insecure"}})
	neighbour := harness.Connect(t, s.Address(), client.WithDialer(network.Dial(near)))
	ctx := harness.Context(t)
	if _, err := neighbour.CreateStream(ctx, client.StreamConfig{Name: "gone"}); err != nil {
		t.Fatal(err)
	}

	// The neighbour publishes a record about every millisecond, until stop is closed.
	stop, published := make(chan struct{}), make(chan int, 1)
	stopPublishing := sync.OnceValue(func() int { close(stop); return <-published })
	publishing, cancelPublishing := context.WithCancel(context.Background())
	defer func() { cancelPublishing(); stopPublishing() }()
	go func() {
		tick := time.NewTicker(time.Millisecond)
		defer tick.Stop()
		for i := 0; ; i++ {
			select {
			case <-stop:
				published <- i
				return
			case <-tick.C:
			}
			if _, err := neighbour.Publish(publishing, client.Message{Subject: "gone", Value: strconv.AppendInt(nil, int64(i), 10)}); err != nil {
				t.Errorf("the neighbour's record %d: %v", i, err)
				published <- i
				return
			}
		}
	}()

	reader := harness.Connect(t, s.Address(), client.WithDialer(network.Dial(far)))
	sub, err := reader.Subscribe(ctx, "gone", client.FromFirst())
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	seen := 0
	read := make(chan error, 1)
	reading, stopReading := context.WithCancel(context.Background())
	defer stopReading()
	go func() {
		defer close(read)
		for rec, err := range sub.All(reading) {
			if err == nil && (string(rec.Value) != strconv.Itoa(seen) || rec.Offset != uint64(seen)) {
				err = fmt.Errorf("record %q at offset %d, want %d", rec.Value, rec.Offset, seen)
			}
			if err != nil {
				if reading.Err() == nil {
					read <- err
				}
				return
			}
			mu.Lock()
			seen++
			mu.Unlock()
		}
	}()
	for _, rest := range [][]byte{nil, {100, 0, 0, 0}} { // nothing more; the length of a frame that never arrives
		c, err := network.Dial(far)(ctx, s.Address())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if _, err := c.Write(slices.Concat(helloFrame, rest)); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Read(make([]byte, 4<<10)); err != nil { // WELCOME
			t.Fatal(err)
		}
	}
	await := func(what string, from func() int, reached func(int) bool) {
		t.Helper()
		again := time.NewTicker(20 * time.Millisecond)
		defer again.Stop()
		for deadline := time.Now().Add(harness.Timeout); ; <-again.C {
			n := from()
			if reached(n) {
				return
			}
			if time.Now().After(deadline) {
				t.Fatalf("%s: %d\n%s", what, n, s.Log())
			}
		}
	}
	records := func() int { mu.Lock(); defer mu.Unlock(); return seen }
	metrics := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, // an open connection would count as a session
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			return network.Dial(near)(ctx, address)
		}}}
	sessions := func() int { return metric(t, metrics, s.Address(), "tidewire_sessions") }
	await("waiting for records before the cut", records, func(n int) bool { return n > 100 })
	if n := sessions(); n != 4 {
		t.Fatalf("%d sessions before the cut, want 4", n)
	}

	network.Cut(near, far)
	began := time.Now()
	await("waiting for the end of the cut sessions", sessions, func(n int) bool { return n == 1 })
	t.Logf("the node closed the cut connections within %s", time.Since(began).Round(100*time.Millisecond))
	if n := metric(t, metrics, s.Address(), `tidewire_dropped_connections_total{reason="vanished"}`); n < 1 {
		t.Errorf("%d connections counted as vanished, want at least the subscriber's", n)
	}

	network.Heal()
	await("waiting for the subscriber to connect again", sessions, func(n int) bool { return n == 2 })
	all := stopPublishing()
	await(fmt.Sprintf("waiting for all %d records", all), records, func(n int) bool { return n >= all })
	stopReading()
	for err := range read {
		t.Error(err)
	}
	if n := records(); n != all {
		t.Errorf("%d records were read, %d acknowledged", n, all)
	}
}

// metric returns the value of one of the node's metrics, or 0 if the node does not have it.
func metric(t *testing.T, c *http.Client, address, name string) int {
	t.Helper()
	resp, err := c.Get("http://" + address + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	lines := bufio.NewScanner(io.LimitReader(resp.Body, 16<<20))
	for lines.Scan() {
		if value, ok := strings.CutPrefix(lines.Text(), name+" "); ok {
			f, err := strconv.ParseFloat(value, 64)
			if err != nil {
				t.Fatal(err)
			}
			return int(f)
		}
	}
	return 0
}
