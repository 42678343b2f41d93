//go:build linux && long

package test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"golang.org/x/sync/errgroup"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/testing/harness"
	"github.com/tidewire/tidewire/proto/wire"
)

// fileClient exchanges a file through the stream files. Its writes are retried, and stored once.
type fileClient struct {
	name  string
	write func(ctx context.Context, id string) error
	read  func(ctx context.Context, count int) ([][]byte, error)
}

func outputOf(ctx context.Context, args ...string) ([]byte, error) {
	cmd, said := exec.CommandContext(ctx, args[0], args[1:]...), new(bytes.Buffer)
	cmd.Stderr = said
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%w (make tools installs %s)\n%s", err, args[0], said)
	}
	return out, nil
}

func kcatClient(addresses, path string, size int) fileClient {
	kcat := func(ctx context.Context, args ...string) ([]byte, error) {
		return outputOf(ctx, slices.Concat([]string{"kcat", "-E", "-b", addresses, "-t", "files", "-X", "message.max.bytes=16777216"}, args)...)
	}
	return fileClient{"librdkafka", func(ctx context.Context, _ string) error {
		_, err := kcat(ctx, "-X", "enable.idempotence=true", "-P", path)
		return err
	}, func(ctx context.Context, count int) ([][]byte, error) {
		out, err := kcat(ctx, "-X", "check.crcs=true", "-C", "-o", "beginning", "-c", strconv.Itoa(count), "-D", "")
		return slices.Collect(slices.Chunk(out, size)), err
	}}
}

func curlClient(address, path string) fileClient {
	curl := func(ctx context.Context, route string, args ...string) ([]byte, error) {
		return outputOf(ctx, append([]string{"curl", "-sS", "--fail", "--retry", "10", "--noproxy", "*", "http://" + address + route}, args...)...)
	}
	return fileClient{"curl", func(ctx context.Context, id string) error {
		_, err := curl(ctx, "/v1/publish/files?id="+id, "--data-binary", "@"+path)
		return err
	}, func(ctx context.Context, count int) (all [][]byte, err error) {
		for len(all) < count {
			out, err := curl(ctx, fmt.Sprintf("/v1/records/files/0?from=%d&limit=1&wait=30s", len(all)))
			if err != nil {
				return nil, err
			}
			if len(out) > 0 {
				var record struct{ Value []byte }
				if err := json.Unmarshal(out, &record); err != nil {
					return nil, err
				}
				all = append(all, record.Value)
			}
		}
		return all, nil
	}}
}

func natsClient(t *testing.T, addresses []string, file []byte) fileClient {
	conn, err := nats.Connect(strings.Join(addresses, ","), nats.DontRandomize(), nats.ReconnectBufSize(2*len(file)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	if err != nil {
		t.Fatal(err)
	}
	consumer, err := js.CreateConsumer(t.Context(), "files", jetstream.ConsumerConfig{Durable: "reader"})
	if err != nil {
		t.Fatal(err)
	}
	return fileClient{"nats.go", func(ctx context.Context, id string) (err error) {
		for range 5 {
			attempt, cancel := context.WithTimeout(ctx, harness.Timeout/8)
			_, err = js.Publish(attempt, "files", file, jetstream.WithMsgID(id))
			if cancel(); err == nil {
				break
			}
		}
		return err
	}, func(ctx context.Context, count int) ([][]byte, error) {
		messages, err := consumer.Messages(jetstream.PullMaxMessages(2))
		if err != nil {
			return nil, err
		}
		defer messages.Stop()
		all := make([][]byte, count)
		for slices.ContainsFunc(all, func(value []byte) bool { return value == nil }) {
			m, err := messages.Next(jetstream.NextContext(ctx))
			if errors.Is(err, jetstream.ErrNoHeartbeat) {
				continue
			} else if err != nil {
				return nil, err
			}
			meta, err := m.Metadata()
			if err != nil || meta.Sequence.Stream > uint64(count) {
				return nil, fmt.Errorf("got %+v, %v", meta, err)
			}
			all[meta.Sequence.Stream-1] = m.Data()
			_ = m.Ack() // a lost ack causes a redelivery
		}
		return all, nil
	}}
}

func goClient(c *client.Client, file []byte) fileClient {
	return fileClient{"the Go client", func(ctx context.Context, _ string) error {
		_, err := c.Publish(ctx, client.Message{Subject: "files", Value: file})
		return err
	}, func(ctx context.Context, count int) (all [][]byte, err error) {
		err = readFiles(ctx, c, 0, count, func(value []byte) { all = append(all, bytes.Clone(value)) })
		return all, err
	}}
}

// readFiles passes on the values of count records of the stream files, from an offset on.
func readFiles(ctx context.Context, c *client.Client, from uint64, count int, got func([]byte)) error {
	sub, err := c.Subscribe(ctx, "files", client.FromOffset(from))
	if err != nil {
		return err
	}
	defer sub.Close()
	for r, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		if got(r.Value); r.Offset+1 == from+uint64(count) {
			return nil
		}
	}
	return errors.New("the subscription has ended")
}

// Each client writes a file twice, and reads what all have written. The leader is killed after the first ack.
func TestLargeFileThroughALeaderKill(t *testing.T) {
	program, err := os.ReadFile(harness.Binary(t, harness.Plain))
	if err != nil {
		t.Fatal(err)
	}
	file, path := program[:15_000_000], filepath.Join(harness.Dir(t), "file")
	if err := os.WriteFile(path, file, 0o600); err != nil {
		t.Fatal(err)
	}
	var forNATS [3]string
	nodes := harness.NewCluster(t, harness.ClusterConfig{Place: func(i int, cfg *harness.Config) {
		forNATS[i] = harness.FreeAddress(t)
		cfg.Flags = append(cfg.Flags, "--kafka-enabled", "--nats-listen", forNATS[i], "--nats-max-payload", "16MiB")
	}})
	nodes.Tidewire("stream", "create", "files", "--replicas", "3", "--max-record-bytes", "16MiB")
	leader := nodes.Leader(harness.NewJournal(0, "files", 1), 0)
	at := slices.Index(nodes.Nodes, leader)
	forNATS[0], forNATS[at] = forNATS[at], forNATS[0]
	clients := []fileClient{kcatClient(nodes.Addresses(), path, len(file)), natsClient(t, forNATS[:], file),
		curlClient(nodes.Others(leader)[0].Address(), path), goClient(harness.Connect(t, nodes.Addresses()), file)}

	const rounds = 2
	count := rounds * len(clients)
	acked := make(chan struct{}, count)
	all, ctx := errgroup.WithContext(harness.Context(t))
	for i, c := range clients {
		all.Go(func() error {
			for round := range rounds {
				if err := c.write(ctx, fmt.Sprint("file-", i, "-", round)); err != nil {
					return fmt.Errorf("%s cannot write: %w", c.name, err)
				}
				acked <- struct{}{}
			}
			return nil
		})
		all.Go(func() error {
			got, err := c.read(ctx, count)
			if wrong := slices.IndexFunc(got, func(value []byte) bool { return !bytes.Equal(value, file) }); err != nil || len(got) != count || wrong >= 0 {
				return fmt.Errorf("%s has read %d records; the first wrong one is %d: %v", c.name, len(got), wrong, err)
			}
			return nil
		})
	}
	select {
	case <-acked:
		leader.Kill()
	case <-ctx.Done():
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	leader.Start()
	if offsets := nodes.Tidewire("sub", "files", "--no-follow", "--format", "%o"); offsets != "01234567" {
		t.Errorf("the stream has the offsets %q, want each of %d writes once", offsets, count)
	}
}

func TestLargeRecordsOfManyClientsFitInMemory(t *testing.T) {
	const limit, clients, reads = 768 << 20, 50, 3
	nodes := harness.NewCluster(t, harness.ClusterConfig{Place: func(_ int, cfg *harness.Config) {
		cfg.Flags = append(cfg.Flags, "--memory-limit", strconv.Itoa(limit))
	}})
	nodes.Tidewire("stream", "create", "files", "--replicas", "3", "--max-record-bytes", "16MiB")
	value := bytes.Repeat([]byte("tidewire"), wire.MaxRecord/8)
	epochs := make([]uint64, clients)
	all, ctx := errgroup.WithContext(harness.Context(t))
	for i := range clients {
		producer, reader := harness.Connect(t, nodes.Addresses()), harness.Connect(t, nodes.Addresses())
		all.Go(func() error {
			ack, err := producer.Publish(ctx, client.Message{Subject: "files", Value: value})
			epochs[i] = ack.Epoch
			return err
		})
		all.Go(func() error {
			return readFiles(ctx, reader, 0, reads, func(got []byte) {
				if !bytes.Equal(got, value) {
					t.Errorf("a reader got a wrong value of %d bytes", len(got))
				}
			})
		})
	}
	if err := all.Wait(); err != nil {
		t.Fatal(err)
	}
	if slices.Min(epochs) != slices.Max(epochs) {
		t.Errorf("the leader has changed: the acks have the epochs %v", epochs)
	}
	for i, node := range nodes.Nodes {
		peak := node.Usage(t).Peak
		if harness.Report(t, "memory with large records", "node %d: at most %d of %d MiB", i+1, peak>>20, limit>>20); peak > limit {
			t.Errorf("node %d has exceeded its memory limit", i+1)
		}
	}
}
