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

// This file lets events run on Tidewire: the methods implement eventSystem. An event is a fault or a bulk operation,
// such as a backup (see events.go). The probe is the light load that measures latency meanwhile, and the bulk stream is
// a second stream, on which the bulk operations work.

// OpenProbe starts a consumer group that passes each value to deliver, and returns the function that publishes.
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

// AwaitCanStop waits until the cluster can lose the node without losing a quorum.
func (t tidewire) AwaitCanStop(ctx context.Context, s *server, node int) error {
	return t.runCLI(ctx, s, "cluster", "can-stop", s.nodes[node].address, "--wait=1m")
}

// CreateBulk creates the bulk stream, and returns the address for its publishers.
func (t tidewire) CreateBulk(ctx context.Context, s *server, replicas int) (string, error) {
	return s.address, t.create(ctx, s, client.StreamConfig{
		Name:       bulkName,
		Partitions: bulkSpec.Partitions,
		Replicas:   replicas,
	})
}

// ReplicateBulk raises the bulk stream to three replicas.
func (t tidewire) ReplicateBulk(ctx context.Context, s *server) error {
	return t.runCLI(ctx, s, "stream", "edit", bulkName, "--replicas=3")
}

// BackUpBulk backs the bulk stream up into the server's directory.
func (t tidewire) BackUpBulk(ctx context.Context, s *server) error {
	return t.runCLI(ctx, s, "backup", "create", filepath.Join(s.dir, "backup"), "--stream", bulkName)
}

// CreatePartitions creates a stream with n partitions.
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

// runCLI runs a tidewire command against s. It uses the measured build, without the user's contexts and environment.
func (t tidewire) runCLI(ctx context.Context, s *server, args ...string) error {
	binary, err := tool(t.Name())
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = []string{"TIDEWIRE_SERVER=" + s.address, "HOME=" + s.dir}
	killWithParent(cmd)
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", cmd, err, bytes.TrimSpace(output))
	}
	return nil
}
