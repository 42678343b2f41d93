// Package migrate brings the data of releases before 0.3.0 to catalog.FloorFormat, when a node starts. So no other part
// of a node asks whether the cluster is too old for a feature.
//
// It rewrites no file. Segments are the Raft log, so replicas must agree byte for byte, and backups and tiered objects
// are shared. Old entries are valid as they are, and the step to the floor is a replicated command. A node whose
// directory lacks the mark of the floor starts like this:
//
//  1. It opens the catalog, but no partition, client protocol or background job.
//  2. It works only with nodes of 0.3.0 or later. If an older one calls, it exits, and its earlier build can still
//     use the directory.
//  3. With a majority, it begins the floor. That marks the directory.
//  4. It closes, and starts as usual. Package define then imports the consumers from the partitions.
//
// Each step can be repeated after a crash. A node that is alone in its cluster does step 3 in its usual start.
//
// Other parts repair what earlier builds have left on disk, when they meet it:
//
//   - replica doubts a log that an unfinished move has left (doubtOldMove);
//   - engine finds the keys that Kafka clients have written to any partition of a KV bucket (FindStrayKeys);
//   - groups adds the records of Kafka groups that have only offsets (reconcile);
//   - nats moves a consumer whose settings are a note of its stream, at its next update (storedconsumers.go);
//   - jsapi and kafkatopic read the notes that lack later fields, such as a record limit;
//   - manage removes the forecasts of single consumers (forecasthistory.go);
//   - raft reads votes in their first file format (internal/ballots).
package migrate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/raft"
)

// WithOthers migrates a node whose cluster has other nodes. Only its catalog is open. It waits for a majority.
func WithOthers(ctx context.Context, ps *peer.Peers) error {
	ps.Log.Info("the data directory may be from an earlier version: the node migrates it together with a majority of the cluster")
	stop, err := ps.ServeOnlyNodes("this node migrates its data, and waits for a majority of the cluster")
	if err != nil {
		return err
	}
	defer stop()
	if err := ps.AwaitCatalog(ctx); err != nil {
		return err
	}
	return ToFloor(ctx, ps)
}

// ToFloor moves the cluster to catalog.FloorFormat, the oldest data format that this build runs on, unless it is there
// already. The node's catalog must be current. Every start calls it, because a node can join a cluster of 0.3.0 that is
// below the floor.
//
// While a node of 0.3.0 runs, its rule holds: every node must accept the format, also one that is down. Otherwise a
// majority decides.
func ToFloor(ctx context.Context, ps *peer.Peers) error {
	before := ps.Catalog.State()
	if ps.EarlierBuildRuns() {
		if err := before.Accepts(catalog.FloorFormat); err != nil {
			return tooOld(err)
		}
	}
	for {
		err := ps.Catalog.BeginFloor(ctx)
		if errors.Is(err, raft.ErrRefused) {
			return tooOld(err)
		}
		if err == nil {
			break
		}
		if !peer.Transient(err) || ctx.Err() != nil {
			return fmt.Errorf("beginning data format %d: %w", catalog.FloorFormat, err)
		}
		// Other nodes restart after their migration, so the majority can be gone for a moment.
		ps.Pause(retryPause)
	}
	if before.Format < catalog.FloorFormat && len(before.Streams) > 0 {
		ps.Log.Info("the data are migrated", zap.Int("from", before.Format), zap.Int("format", catalog.FloorFormat))
	}
	return nil
}

const retryPause = 100 * time.Millisecond

// tooOld returns the error for a cluster that cannot move to catalog.FloorFormat.
func tooOld(why error) error {
	return &env.ClusterError{
		Id:  explain.ClusterTooOld,
		Err: fmt.Errorf("this version needs data format %d: %w", catalog.FloorFormat, why),
	}
}
