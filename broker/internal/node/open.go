package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/node/migrate"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/storage"
)

var errReplaceWithoutJoin = env.RefusedByCluster(errors.New("--replace needs --join with the address of a node of the cluster"))

// openCatalog is a variable so that tests can hold the callbacks of the catalog.
var openCatalog = catalog.OpenCatalog

// open opens the data directory, the catalog and the partitions. migrated says that the previous attempt to start has
// migrated them.
func (n *Node) open(ctx context.Context, migrated bool) (err error) {
	// join gives a new data directory its identity: it begins a cluster, or joins one.
	join := func() (env.Identity, error) { return disk.NewCluster(), nil }
	if n.Config().Others() != "" {
		join = func() (env.Identity, error) {
			if err := n.Peers.GetCerts(ctx); err != nil {
				return env.Identity{}, err
			}
			if n.Config().Nodes != "" {
				return n.Peers.BeginOrJoin(ctx)
			}
			return n.Peers.JoinCluster(ctx)
		}
	} else if n.Config().Replace != 0 {
		join = func() (env.Identity, error) { return env.Identity{}, errReplaceWithoutJoin }
	}
	n.Disk.Data, n.Identity, err = disk.OpenDataDir(n.Host, n.Config().DataDir, join)
	if err != nil {
		return err
	}
	if err := n.Disk.Data.RefuseHalfRecovered(); err != nil {
		return err
	}
	if err := n.Disk.Data.CheckRefused(n.Identity.Node); err != nil {
		return err
	}
	if err := n.Peers.GetCerts(ctx); err != nil { // a node that was open before, or whose certificates are lost
		return err
	}
	if err := n.Disk.NeedCerts(); err != nil {
		return err
	}
	if err := n.Guard.Issuers.Open(n.Config().Issuers, n.Disk.Data, n.Log); err != nil {
		return &env.ClusterError{Id: explain.Issuers, Err: err}
	}
	n.Self = n.Identity.Server()
	if err := n.Replicas.OpenTiering(); err != nil {
		return err
	}
	if err := n.Replicas.OpenSeeding(); err != nil {
		return err
	}
	n.Peers.Start()
	stable, err := n.Disk.Open()
	if err != nil {
		return err
	}
	if n.Clustered {
		if err := n.Peers.CountStart(); err != nil {
			return fmt.Errorf("counting this start: %w", err)
		}
	}
	if err := n.Peers.NeedSecret(); err != nil {
		return err
	}
	// Each start of a lone node raises the term, and adds an entry of that term to the catalog's log. So a log without
	// the last term may be an old copy. A crash between the two steps looks the same. That does not matter before the
	// first partition, because no ID is in use then.
	lacksLastTerm := n.Disk.CatalogLog.Bounds().LastTerm < storage.Term(stable.Term())
	catalogMayBeOld := n.Disk.CatalogOld.Load() || lacksLastTerm && n.Disk.Data.Exists("partitions")
	n.Recorder.Load()
	cfg := catalog.CatalogConfig{
		Node:           n.Identity.Node,
		Server:         n.Self,
		Log:            n.Disk.CatalogLog,
		MaxFormat:      n.Config().MaxFormat,
		FormatBegun:    n.Disk.MarkFormat,
		Stable:         stable,
		Logger:         n.Log.Named("catalog"),
		Fatal:          n.Fatal,
		Clock:          n.Config().Clock,
		Changed:        n.streamChanged,
		AccessChanged:  n.Guard.AccessChanged,
		Published:      n.Consumers.CatalogChanged,
		Applied:        n.Recorder.Applied,
		BeforeSnapshot: n.Recorder.Save,
	}
	if n.Clustered {
		cfg.Peers = n.Peers.Mux.Transport(0)
		cfg.Full = n.Disk.Space.Full.Load
		cfg.NodesChanged = n.Placer.NodesChanged
		cfg.Down = n.Placer.NodesDown
		cfg.TooFull = n.Placer.TooFull
		cfg.Join = n.Identity.Joined()
	}
	n.Catalog, err = openCatalog(ctx, cfg)
	if err != nil {
		return err
	}
	close(n.CatalogOpen)
	n.Guard.AccessChanged()
	alone := len(n.Catalog.State().Nodes) <= 1 && n.Catalog.Group().OnlyVoter() // a node that joins may know no others yet
	// Data of an old release is migrated to the oldest format that this build runs on, the "floor". In a cluster that
	// takes the other nodes, and the node then starts a second time.
	switch {
	case alone:
		err = migrate.ToFloor(ctx, n.Peers)
	case !n.Disk.AtFloor() && !n.Disk.Data.Minted && !migrated:
		err = cmp.Or(migrate.WithOthers(ctx, n.Peers), errMigrated)
	}
	if err != nil {
		return err
	}
	n.opensPartitions.Store(true)
	n.Replicas.ReadCommits()
	if err := n.Replicas.StartAll(ctx); err != nil {
		return err
	}
	if !alone {
		return nil // the other nodes have the catalog too, and notice an old copy
	}
	if err := n.skipNumbers(ctx, catalogMayBeOld); err != nil {
		return err
	}
	n.Peers.TryUpgrade(ctx) // a new cluster begins its format before any node can join
	return nil
}

// streamChanged passes a change of the catalog on to the partitions, unless the node migrates.
func (n *Node) streamChanged(st *catalog.Stream, purged bool) {
	if n.opensPartitions.Load() {
		n.Replicas.StreamChanged(st, purged)
	}
}
