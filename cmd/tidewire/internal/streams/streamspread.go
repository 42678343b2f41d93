package streams

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/moves"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// spread has the flags of stream edit that change how many partitions and replicas a stream has.
type spread struct {
	replicas, partitions uint64
	noWait               bool
}

// check refuses numbers that no stream can have.
func (s *spread) check(c *cobra.Command) error {
	switch {
	case c.Flags().Changed("replicas") && (s.replicas < 1 || s.replicas > wire.MaxReplicas):
		return fmt.Errorf("--replicas %d is not 1 to %d", s.replicas, wire.MaxReplicas)
	case c.Flags().Changed("partitions") && (s.partitions < 1 || s.partitions > wire.MaxPartitions):
		return fmt.Errorf("--partitions %d is not 1 to %s", s.partitions, prose.Count(wire.MaxPartitions))
	case s.noWait && s.replicas == 0:
		return errors.New("--no-wait needs --replicas: the other changes are made at once")
	}
	return nil
}

// confirm says what new numbers of replicas and partitions mean for a stream. It asks if that is dangerous.
func (s *spread) confirm(
	c *cobra.Command, cn *cli.Connection, now *adminv1.Stream, r *adminv1.UpdateStreamRequest, yes cli.Answer,
) error {
	if !slices.Contains(r.UpdateMask.Paths, "replicas") && !slices.Contains(r.UpdateMask.Paths, "partitions") {
		return nil
	}
	check := &adminv1.UpdateStreamRequest{
		Stream:         r.Stream,
		UpdateMask:     r.UpdateMask,
		RemoveSubjects: r.RemoveSubjects,
		ValidateOnly:   true,
	}
	var preview *adminv1.UpdateStreamResponse
	err := cn.Admin(c.Context(),
		"stream "+now.Name+" was not changed", func(ctx context.Context, api adminv1.StreamServiceClient) (err error) {
			preview, err = api.UpdateStream(ctx, check)
			return err
		})
	if err != nil {
		return err
	}
	said, danger := impact.Spread(now, r.Stream, r.UpdateMask, preview)
	fmt.Fprint(cn.App.Err, said)
	if !danger {
		return nil
	}
	return cn.Confirm(c, now.Name, fmt.Sprintf("Change stream %s?", now.Name), yes)
}

// follow waits until the replicas of a stream are where they should be.
func (s *spread) follow(ctx context.Context, cn *cli.Connection, before *adminv1.Stream) error {
	edit := "tidewire stream edit " + before.Name + " --replicas "
	f := &moves.Change{
		Verb:  "moving",
		Moves: &adminv1.ListMovesRequest{Stream: before.Name},
		Again: edit + fmt.Sprint(s.replicas),
		Done:  func(_ *adminv1.Cluster, left *moves.WorkJSON) bool { return left.Partitions == 0 },
	}
	if uint64(before.Replicas) != s.replicas {
		f.Stop = edit + fmt.Sprint(before.Replicas)
	}
	if s.noWait {
		fmt.Fprintln(cn.App.Err, f.HowToFollow())
		return nil
	}
	_, err := moves.Follow(ctx, cn, f)
	return err
}
