package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/tidewire/tidewire/internal/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// spread is the flags of stream edit that change how many partitions and replicas a stream has.
type spread struct {
	replicas, partitions uint64
	noWait               bool
}

func (s *spread) flags(c *cobra.Command) {
	c.Flags().Uint64Var(&s.replicas, "replicas", 0, "number of nodes that store each partition")
	c.Flags().Uint64Var(&s.partitions, "partitions", 0, "number of partitions; it can only grow")
	c.Flags().BoolVar(&s.noWait, "no-wait", false, "do not wait until the replicas are copied: the cluster goes on by itself")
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
func (s *spread) confirm(c *cobra.Command, cn *connection, now *adminv1.Stream, r *adminv1.UpdateStreamRequest, yes answer) error {
	if !slices.Contains(r.UpdateMask.Paths, "replicas") && !slices.Contains(r.UpdateMask.Paths, "partitions") {
		return nil
	}
	check := &adminv1.UpdateStreamRequest{Stream: r.Stream, UpdateMask: r.UpdateMask, RemoveSubjects: r.RemoveSubjects, ValidateOnly: true}
	var work workJSON
	err := cn.admin(c.Context(), "stream "+now.Name+" was not changed", func(ctx context.Context, api adminv1.StreamServiceClient) error {
		got, err := api.UpdateStream(ctx, check)
		work = toWorkJSON(got.GetWork())
		return err
	})
	if err != nil {
		return err
	}
	st := fromAdmin(now)
	said, danger := spreadText(now, s, r.UpdateMask, &work, st.Records() > 0)
	fmt.Fprint(cn.app.err, said)
	if !danger {
		return nil
	}
	return cn.confirm(c, now.Name, fmt.Sprintf("Change stream %s?", now.Name), yes)
}

// spreadText says what new numbers of replicas and partitions mean, and whether the user should think about it.
func spreadText(now *adminv1.Stream, s *spread, mask *fieldmaskpb.FieldMask, work *workJSON, hasRecords bool) (text string, danger bool) {
	var b strings.Builder
	if slices.Contains(mask.Paths, "replicas") {
		if s.replicas == uint64(now.Replicas) {
			fmt.Fprintf(&b, "stream %s already asks for %s of each partition", now.Name, prose.Plural(s.replicas, "replica"))
		} else {
			fmt.Fprintf(&b, "stream %s gets %s of each partition instead of %d", now.Name, prose.Plural(s.replicas, "replica"), now.Replicas)
		}
		if work.Replicas > 0 {
			fmt.Fprintf(&b, ": the nodes copy %s", work.copies())
		}
		b.WriteString("\n")
		if s.replicas < uint64(now.Replicas) && s.replicas < 3 {
			danger = true
			b.WriteString(map[uint64]string{
				1: "Its records are then on one disk: if that disk is lost, so are they.\n",
				2: "Publishers then need both nodes of a partition.\n",
			}[s.replicas])
		}
	}
	if slices.Contains(mask.Paths, "partitions") {
		if s.partitions == uint64(now.Partitions) {
			fmt.Fprintf(&b, "stream %s already has %s\n", now.Name, prose.Plural(s.partitions, "partition"))
		} else {
			fmt.Fprintf(&b, "stream %s gets %s instead of %s, and can never have fewer again\n", now.Name, prose.Plural(s.partitions, "partition"), prose.Count(now.Partitions))
		}
		if now.NatsSettings != "" && now.Partitions == 1 && s.partitions > 1 {
			danger = true
			b.WriteString("A NATS client has set this stream. NATS clients cannot use a stream with several partitions.\n")
		}
		if hasRecords && s.partitions > uint64(now.Partitions) {
			danger = true
			b.WriteString("A key can belong to another partition from now on. Its old and new records are then in two partitions,\n" +
				"and a reader can get the new ones first. Within a partition, the order is kept.\n")
		}
	}
	return b.String(), danger
}

// follow waits until the replicas of a stream are where they should be.
func (s *spread) follow(ctx context.Context, cn *connection, before *adminv1.Stream) error {
	edit := "tidewire stream edit " + before.Name + " --replicas "
	f := &followed{verb: "moving", moves: &adminv1.ListMovesRequest{Stream: before.Name}, again: edit + fmt.Sprint(s.replicas),
		done: func(_ *adminv1.Cluster, left *workJSON) bool { return left.Partitions == 0 }}
	if uint64(before.Replicas) != s.replicas {
		f.stop = edit + fmt.Sprint(before.Replicas)
	}
	if s.noWait {
		fmt.Fprintln(cn.app.err, f.goesOn())
		return nil
	}
	_, err := cn.follow(ctx, f)
	return err
}
