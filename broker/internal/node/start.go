package node

import (
	"context"
	"errors"
	"time"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/sys"
	"github.com/tidewire/tidewire/broker/internal/node/migrate"
	"github.com/tidewire/tidewire/internal/config/cgroup"
)

// Start starts a node that reports the version built; see broker.Start.
func Start(ctx context.Context, host sys.Host, cfg env.Config, built string) (*Node, error) {
	return start(ctx, host, cgroup.Own, cfg, built)
}

func start(ctx context.Context, host sys.Host, cgroups cgroup.Files, cfg env.Config, built string) (*Node, error) {
	n, err := startOnce(ctx, host, cgroups, cfg, built, false)
	if errors.Is(err, errMigrated) {
		return startOnce(ctx, host, cgroups, cfg, built, true)
	}
	return n, err
}

// errMigrated ends the start in which a node has migrated together with other nodes. A new start follows, in which they
// compare their memories of its partitions with its disk.
var errMigrated = errors.New("the node has migrated its data")

func startOnce(ctx context.Context, host sys.Host, cgroups cgroup.Files, cfg env.Config, built string, migrated bool) (_ *Node, err error) {
	chosen := cfg
	var available int64
	if chosen.MemoryLimit == 0 {
		available, _ = sys.AvailableMemory(cgroups) // followMemory looks again
		cfg.MemoryLimit = env.DefaultMemoryLimit(available)
	}
	cfg = cfg.WithDefaults()
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	n := build(host, cfg, built)
	n.chosen, n.followsMemory = chosen, chosen.MemoryLimit == 0
	defer func() {
		if err != nil {
			n.Disk.NoteShutdown()
			_ = n.close() // err says more
		}
	}()
	if cfg.OwnsProcess {
		sys.LimitHeap(cfg.MemoryLimit)
	}
	began := time.Now()
	if err := n.checkSecrets(); err != nil {
		return nil, err
	}
	if err := n.Guard.OpenCerts(); err != nil {
		return nil, err
	}
	if err := n.Port.TryAddress(); err != nil {
		return nil, err
	}
	if err := n.Guard.OpenAudit(); err != nil {
		return nil, err
	}
	if err := n.open(ctx, migrated); err != nil {
		return nil, err
	}
	n.Disk.NoteStart()
	n.Recorder.NoteStart()
	n.keeping.Go(n.Recorder.KeepSaving)
	n.keeping.Go(n.Disk.LoadDropped())
	if err := n.Manager.StartTracing(); err != nil {
		return nil, err
	}
	if err := n.Port.Listen(); err != nil {
		return nil, err
	}
	if err := n.Server.StartLoops(); err != nil {
		return nil, err
	}
	n.Port.Accept()
	n.Peers.Monitor.Start()
	n.Manager.StartHTTP()
	if n.Certs != nil {
		n.keeping.Go(n.Peers.WatchCerts)
		n.keeping.Go(func() { n.Guard.KeepIssuers(n.Peers.KeysOfOthers) })
	} else if !cfg.Dev {
		n.Log.Warn("this node is open: it has no certificates, so everybody who reaches its address may do everything; `tidewire cert init` makes some")
	}
	n.keeping.Go(n.Jobs.Run)
	n.keeping.Go(n.Disk.WatchDisk)
	n.keeping.Go(n.Jobs.Cool)
	if n.followsMemory {
		n.keeping.Go(func() { n.followMemory(cgroups, available) })
	}
	if cfg.OwnsProcess {
		n.keeping.Go(n.Jobs.PackHeap)
	}
	n.keeping.Go(n.Consumers.FollowCatalog)
	n.keeping.Go(n.Definer.Run)
	n.keeping.Go(n.Consumers.WatchBacklogs)
	n.keeping.Go(n.Jobs.WatchTraffic)
	n.keeping.Go(n.Manager.RunForecasts)
	n.keeping.Go(n.Manager.KeepHistory)
	n.keeping.Go(n.Recorder.Watch)
	n.keeping.Go(n.Jobs.MarkAges)
	n.keeping.Go(n.Jobs.KeepLatest)
	n.keeping.Go(n.Engine.EndKeyChecks)
	n.keeping.Go(n.Jobs.BoundBookkeeping)
	n.keeping.Go(n.Jobs.SweepErasures)
	n.keeping.Go(n.Jobs.EndErasures)
	n.keeping.Go(n.Jobs.KeepTiers)
	n.keeping.Go(n.Disk.NoteCatalog)
	n.keeping.Go(n.Replicas.RepairDamage)
	n.keeping.Go(n.Jobs.Scrub)
	n.keeping.Go(n.Engine.ShareQuotas)
	if n.Clustered {
		n.keeping.Go(n.Peers.WatchElections)
		n.keeping.Go(n.Peers.KeepStamps)
		n.keeping.Go(n.Recorder.Spread)
	}
	if err := n.Peers.AwaitCatalog(ctx); err != nil {
		return nil, err
	}
	if n.Clustered {
		if err := migrate.ToFloor(ctx, n.Peers); err != nil {
			return nil, err
		}
		n.Jobs.ClocksAgree() // Run has asked before the links were up
		n.CaughtUp.Store(true)
		n.Placer.RecoverAll(ctx)
		if err := n.Replicas.StartAll(ctx); err != nil {
			return nil, err
		}
		n.keeping.Go(n.Replicas.NoteCommits)
		n.keeping.Go(n.Placer.KeepMembers)
		n.keeping.Go(n.Placer.KeepRecovering)
		n.keeping.Go(n.Server.WatchWrites)
		n.keeping.Go(n.Placer.HandOverWhileStalled)
		n.keeping.Go(n.Peers.KeepCounting)
		n.keeping.Go(n.Peers.ReportFullDisk)
		n.keeping.Go(n.Peers.KeepAnnouncing)
		n.keeping.Go(n.Peers.EndIfBarred)
		n.keeping.Go(n.Placer.AwaitReplicas)
	}
	n.Peers.TryUpgrade(ctx)
	n.keeping.Go(n.Peers.KeepUpgrading)
	n.keeping.Go(n.Placer.KeepPlan)
	if !n.Disk.StartWAL() {
		n.keeping.Go(n.Disk.KeepStartingWAL)
	}
	n.keeping.Go(func() { n.Jobs.TendStreams(n.Engine.PublishUnlessNewer) })
	if err := n.NATS.Listen(); err != nil {
		return nil, err
	}
	n.Kafka.Start()
	if cfg.KafkaEnabled {
		n.keeping.Go(n.Engine.FindStrayKeys)
		n.keeping.Go(n.Replicas.IndexTimestamps)
	}
	if n.Clustered {
		n.keeping.Go(n.Replicas.WatchContact)
		n.keeping.Go(n.Replicas.WatchLag)
		n.keeping.Go(n.Placer.KeepBridged)
	}
	if n.Clustered && n.Certs != nil {
		n.keeping.Go(n.Guard.WatchPauses)
	}
	n.keeping.Go(n.Replicas.NoteLosses)
	n.keeping.Go(n.Engine.LiftFences)
	if cfg.KafkaEnabled {
		n.keeping.Go(n.Engine.Groups.Sweep)
	}
	n.keeping.Go(n.Manager.Judge)
	n.Started.Store(true)
	n.Log.Info("ready", zap.Stringer("address", n.Bound), zap.String("data", n.Disk.Data.Dir), zap.String("cluster", n.Identity.ClusterHex),
		zap.Uint64("node", n.Identity.Node), zap.Int("partitions", len(n.Replicas.Partitions.All())), zap.Bool("dev", cfg.Dev), zap.Duration("took", time.Since(began)))
	return n, nil
}
