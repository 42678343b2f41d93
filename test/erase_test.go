//go:build long

package test

import (
	"bytes"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
)

// TestErase erases the records of one person after the other with `tidewire stream purge`. Each time a follower is down or the leader is killed
// meanwhile. In the end, no disk has a byte of what was erased, and all other records are there, in order.
func TestErase(t *testing.T) {
	t.Parallel()
	const rounds, records = 2, 3000
	rng := rand.New(rand.NewPCG(harness.Seed(t), 28))
	var certs []string
	cluster := harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, c *harness.Config) {
		if i := slices.Index(c.Flags, "--certs"); i >= 0 {
			certs = c.Flags[i : i+2]
		}
	}})
	j := harness.NewJournal(rng.Uint64(), "erase", 2)
	j.Replicas, j.Dial = len(cluster.Nodes), harness.Secure(j.Dial)
	j.NewStream(t, cluster.Addresses())
	ctx := harness.Context(t)
	secret := func(person int) string { return fmt.Sprintf("SECRET-%d-", person) }
	var stays [7][]string // by key
	number := 0
	publish := func(c *client.Client, from int) { // with records of the persons from that one on
		t.Helper()
		for range records {
			number++
			m := client.Message{Subject: j.Stream, Key: fmt.Append(nil, "key-", number%7), Value: fmt.Appendf(nil, "%d %s", number, strings.Repeat("x", rng.IntN(300)))}
			if person := number % 50; person >= from && person < rounds {
				m.Key, m.Value = fmt.Append(nil, "person-", person), fmt.Append(nil, secret(person), number)
			} else {
				stays[number%7] = append(stays[number%7], string(m.Value))
			}
			if err := c.PublishAsync(ctx, m, nil); err != nil {
				t.Fatal(err)
			}
		}
		if err := c.Flush(ctx); err != nil {
			t.Fatal(err)
		}
	}
	stream := func(verb, suffix string) string {
		t.Helper()
		command := slices.Concat([]string{harness.Binary(t, harness.Plain), "stream", verb, j.Stream, "--server", cluster.Addresses()}, certs)
		return harness.Command{Args: []string{"sh", "-c", strings.Join(command, " ") + suffix}}.Run(t)
	}
	purge := func(person int, suffix string) {
		t.Helper()
		stream("purge", fmt.Sprint(" --yes --key person-", person, suffix))
	}
	c := harness.Connect(t, cluster.Addresses(), client.WithDialer(j.Dial))
	for person := range rounds {
		publish(c, person)
		leader := cluster.Leader(j, 0)
		if person%2 == 0 {
			away := cluster.Others(leader)[0]
			away.Kill()
			publish(c, person)
			purge(person, " && exit 1 || exit 0") // it must say that a node is missing
			if shown := stream("show", ""); !strings.Contains(shown, "erasing") {
				t.Errorf("stream show does not say that a node still has records:\n%s", shown)
			}
			leader.Kill()
			cluster.Start(away, leader)
		} else {
			done := make(chan struct{})
			go func() {
				defer close(done)
				purge(person, " || true")
			}()
			for range rng.IntN(20) { // so the kill comes at different steps
				if _, err := c.Publish(ctx, client.Message{Subject: j.Stream, Value: []byte("a moment")}); err != nil {
					t.Fatal(err)
				}
			}
			leader.Kill()
			<-done
			cluster.Start(leader)
		}
		purge(person, "")
		for _, node := range cluster.Nodes {
			if found := filesWith(t, node.Dir(), secret(person)); len(found) > 0 {
				t.Fatalf("after round %d, %v still have records", person, found)
			}
		}
	}
	for _, node := range cluster.Nodes {
		var got [7][]string
		for partition := range j.Partitions {
			for next := uint64(0); ; {
				r, err := harness.Connect(t, node.Address(), client.WithDialer(j.Dial)).Fetch(ctx, j.Stream, partition, client.FromOffset(next))
				if err != nil {
					t.Fatal(err)
				}
				for _, rec := range r.Records {
					var key int
					if _, err := fmt.Sscanf(string(rec.Key), "key-%d", &key); err == nil {
						got[key] = append(got[key], string(rec.Value))
					} else if len(rec.Key) > 0 {
						t.Fatalf("%s at %d/%d is still there", rec.Key, partition, rec.Offset)
					}
				}
				if r.Next >= r.HighWatermark {
					break
				}
				next = r.Next
			}
		}
		for key := range got {
			if !slices.Equal(got[key], stays[key]) {
				t.Errorf("%s has %d records of key %d, want %d", node.Address(), len(got[key]), key, len(stays[key]))
			}
		}
	}
}

// filesWith returns the files below dir that contain a text.
func filesWith(t testing.TB, dir, text string) (found []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return nil // a node removes files meanwhile
		}
		if b, err := os.ReadFile(path); err == nil && bytes.Contains(b, []byte(text)) {
			found = append(found, path)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}
