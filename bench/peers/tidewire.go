package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/tidewire/tidewire/bench"
	client "github.com/tidewire/tidewire/client/go"
)

// tidewire is a node or a cluster with its default settings.
type tidewire struct {
	profiled bool // the node serves profiles
	base     bool // it runs the build that -base names
}

func (t tidewire) Name() string {
	if t.base {
		return baseName
	}
	return "tidewire"
}

func (tidewire) Fsync() string { return "before every ack" }

func (t tidewire) Command(nodes []node, i int) (*exec.Cmd, error) {
	server, err := tool(t.Name())
	if err != nil {
		return nil, err
	}
	cmd := exec.Command(server, "server", "--data", filepath.Join(nodes[i].dir, "data"), "--listen", nodes[i].address)
	cmd.Env = os.Environ()
	if len(nodes) > 1 {
		cmd.Env = append(cmd.Env, "TIDEWIRE_CLUSTER_SECRET=known to the nodes of a benchmark alone")
	}
	if n := nodes[i]; n.delayed {
		cmd.Args = append(cmd.Args, "--advertise", n.via(n.address))
	}
	if n := nodes[i]; n.mirrorAddress != "" {
		cmd.Args = append(cmd.Args, "--listen-external", n.mirrorAddress, "--advertise-external", n.forMirror())
	}
	if nodes[i].isolated {
		cmd.Args = append(cmd.Args, "--insecure")
	}
	if i > 0 {
		cmd.Args = append(cmd.Args, "--join", nodes[0].via(nodes[0].address))
	}
	if t.profiled {
		cmd.Env = append(cmd.Env, "TIDEWIRE_TELEMETRY_PPROF=true")
	}
	return cmd, nil
}

func (tidewire) Ready(ctx context.Context, address string) error {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return err
	}
	return c.Close()
}

func (tidewire) Prepare(ctx context.Context, address string, spec Spec) error {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	measured, others := spec.limits()
	first := client.StreamConfig{
		Name:       streamName,
		Subjects:   []string{spec.captured()},
		Partitions: max(1, spec.Partitions),
		MaxBytes:   measured,
		Replicas:   spec.Replicas,
	}
	if spec.Kind == get {
		first.KeepLatest = 1
	}
	err = retryWhileForming(ctx, spec, func() error {
		_, err := c.CreateStream(ctx, first)
		return err
	})
	if err != nil {
		return err
	}
	return idleStreams(spec, func(name string) error {
		_, err := c.CreateStream(ctx, client.StreamConfig{Name: name, MaxBytes: others, Replicas: spec.Replicas})
		return err
	})
}

func (tidewire) Publisher(ctx context.Context, address string, spec Spec) (bench.Publisher, error) {
	if spec.Kind == get {
		return newGetter(ctx, address, spec.InFlight)
	}
	options := []client.Option{client.WithMaxBatchRecords(spec.Batch)}
	if spec.NodeRoundTrip > 0 {
		options = append(options, client.WithDialer(dialNear))
	}
	if spec.Compress {
		options = append(options, client.WithCompression())
	}
	c, err := client.Connect(ctx, address, options...)
	if err == nil && spec.Keyed {
		return keyed{c}, nil
	}
	return c, err
}

func (tidewire) Replay(ctx context.Context, address string, spec Spec) (*bench.Result, error) {
	if spec.Client == "acks" {
		return drainQueue(ctx, address, spec)
	}
	return bench.Replay(ctx, bench.ReplayConfig{Server: address, Filter: spec.filter(), Records: spec.selected()})
}

func (tidewire) Read(ctx context.Context, address string, spec Spec, each func(bytes int)) error {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return err
	}
	defer c.Close()
	sub, err := c.Subscribe(ctx, spec.captured(), client.FromFirst(), client.LentRecords())
	if err != nil {
		return err
	}
	defer sub.Close()
	for r, err := range sub.All(ctx) {
		if err != nil {
			return err
		}
		each(len(r.Value))
	}
	return ctx.Err()
}

// atLeader is the client that subscribes at the leader, and not at a follower.
const atLeader = "at leader"

func (tidewire) Route(ctx context.Context, address string, spec Spec) (*bench.Route, error) {
	cfg := bench.RoundTripConfig{Server: address, Subject: subject, AtLeader: spec.Client == atLeader}
	return cfg.Tidewire(ctx)
}

func (tidewire) Join(ctx context.Context, address string, _ Spec) (*bench.Route, error) {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return nil, err
	}
	member, err := c.Consumer(ctx, groupName, subject, client.FromFirst())
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	values := func(yield func([]byte, error) bool) {
		for r, err := range member.All(ctx) {
			if !yield(r.Value, err) {
				return
			}
		}
	}
	closeBoth := func() {
		_ = member.Close()
		_ = c.Close()
	}
	return &bench.Route{Values: values, Close: closeBoth}, nil
}

// leader returns the address of the node that leads the first partition of the stream.
func (tidewire) leader(ctx context.Context, address string) (string, error) {
	c, err := client.Connect(ctx, address)
	if err != nil {
		return "", err
	}
	defer c.Close()
	streams, err := c.Streams(ctx)
	if err != nil {
		return "", err
	}
	for _, st := range streams {
		if st.Name == streamName && st.Partitions[0].LeaderAddress != "" {
			return strings.Replace(st.Partitions[0].LeaderAddress, farHost, nearHost, 1), nil
		}
	}
	return "", fmt.Errorf("no node leads %s", subject)
}
