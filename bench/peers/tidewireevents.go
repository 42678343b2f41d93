package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"

	client "github.com/tidewire/tidewire/client/go"
)

func (t tidewire) OpenProbe(ctx context.Context, s *server, deliver func([]byte), fail func(error)) (publishFunc, error) {
	in, err := t.Join(ctx, s.address, probeSpec)
	if err != nil {
		return nil, err
	}
	go func() {
		for value, err := range in.Values {
			if err != nil {
				fail(fmt.Errorf("consumer group: %w", err))
				return
			}
			deliver(value)
		}
	}()
	out, err := client.Connect(ctx, s.address)
	if err != nil {
		return nil, err
	}
	return out.PublishAsync, nil
}

func (t tidewire) AwaitCanStop(ctx context.Context, s *server, node int) error {
	return t.operate(ctx, s, "cluster", "can-stop", s.nodes[node].address, "--wait=1m")
}

func (t tidewire) CreateBulk(ctx context.Context, s *server, replicas int) (string, error) {
	return s.address, t.create(ctx, s, client.StreamConfig{Name: bulkName, Partitions: bulkSpec.Partitions, Replicas: replicas})
}

func (t tidewire) ReplicateBulk(ctx context.Context, s *server) error {
	return t.operate(ctx, s, "stream", "edit", bulkName, "--replicas=3")
}

func (t tidewire) BackUpBulk(ctx context.Context, s *server) error {
	return t.operate(ctx, s, "backup", "create", filepath.Join(s.dir, "backup"), "--stream", bulkName)
}

func (t tidewire) CreatePartitions(ctx context.Context, s *server, n int) error {
	return t.create(ctx, s, client.StreamConfig{Name: "wide", Partitions: n, Replicas: 3})
}

// create creates a stream, and waits until each partition has a leader.
func (tidewire) create(ctx context.Context, s *server, cfg client.StreamConfig) error {
	c, err := client.Connect(ctx, s.address)
	if err != nil {
		return err
	}
	defer c.Close()
	if _, err := c.CreateStream(ctx, cfg); err != nil {
		return err
	}
	return eventually(ctx, func() error {
		st, err := c.Stream(ctx, cfg.Name)
		if slices.ContainsFunc(st.Partitions, func(p client.Partition) bool { return p.Leader == 0 }) {
			return errors.New("a new partition has no leader")
		}
		return err
	})
}

// operate runs a command of the measured build, without the user's contexts and variables.
func (t tidewire) operate(ctx context.Context, s *server, args ...string) error {
	binary, err := tool(t.Name())
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = []string{"TIDEWIRE_SERVER=" + s.address, "HOME=" + s.dir}
	killWithParent(cmd)
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(said))
	}
	return nil
}
