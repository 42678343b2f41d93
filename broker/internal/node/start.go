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

// start starts a node. If the first attempt only migrates the data, a second one follows.
func start(ctx context.Context, host sys.Host, cgroups cgroup.Files, cfg env.Config, built string) (*Node, error) {
	migrated := false
	n, err := startOnce(ctx, host, cgroups, cfg, built, migrated)
	if errors.Is(err, errMigrated) {
		migrated = true
		return startOnce(ctx, host, cgroups, cfg, built, migrated)
	}
	return n, err
}

// errMigrated ends the attempt to start in which a node has migrated together with other nodes. A second attempt
// follows, in which the other nodes compare what they remember of its partitions with its disk.
var errMigrated = errors.New("the node has migrated its data")

// startOnce builds the parts of a node, opens its data, and starts its servers and background jobs in order. After an
// error, it closes all that it has opened.
func startOnce(
	ctx context.Context, host sys.Host, cgroups cgroup.Files, cfg env.Config, built string, migrated bool,
) (_ *Node, err error) {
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
	n.chosen = chosen
	n.followsMemory = chosen.MemoryLimit == 0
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
	n.background.Go(n.Recorder.KeepSaving)
	n.background.Go(n.Disk.LoadDropped())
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
		n.background.Go(n.Peers.WatchCerts)
		n.background.Go(func() { n.Guard.KeepIssuers(n.Peers.KeysOfOthers) })
	} else if !cfg.Dev {
		n.Log.Warn(
			"this node is open: it has no certificates, so everybody who reaches its address may do everything; `tidewire cert init` makes some")
	}
	n.background.Go(n.Jobs.Run)
	n.background.Go(n.Disk.WatchDisk)
	n.background.Go(n.Jobs.ReleaseIdle)
	if n.followsMemory {
		n.background.Go(func() { n.followMemory(cgroups, available) })
	}
	if cfg.OwnsProcess {
		n.background.Go(n.Jobs.PackHeap)
	}
	n.background.Go(n.Consumers.FollowCatalog)
	n.background.Go(n.Definer.Run)
	n.background.Go(n.Consumers.WatchBacklogs)
	n.background.Go(n.Consumers.WatchSources)
	n.background.Go(n.Jobs.WatchTraffic)
	n.background.Go(n.Manager.RunForecasts)
	n.background.Go(n.Manager.KeepHistory)
	n.background.Go(n.Recorder.Watch)
	n.background.Go(n.Jobs.MarkAges)
	n.background.Go(n.Jobs.Compact)
	n.background.Go(n.Engine.EndKeyChecks)
	n.background.Go(n.Jobs.BoundBookkeeping)
	n.background.Go(n.Jobs.SweepErasures)
	n.background.Go(n.Jobs.EndErasures)
	n.background.Go(n.Jobs.KeepTiers)
	n.background.Go(n.Disk.NoteCatalog)
	n.background.Go(n.Replicas.RepairDamage)
	n.background.Go(n.Jobs.Scrub)
	n.background.Go(n.Engine.ShareQuotas)
	if n.Clustered {
		n.background.Go(n.Peers.WatchElections)
		n.background.Go(n.Peers.KeepStamps)
		n.background.Go(n.Recorder.Spread)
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
		n.background.Go(n.Replicas.NoteCommits)
		n.background.Go(n.Placer.KeepMembers)
		n.background.Go(n.Placer.KeepRecovering)
		n.background.Go(n.Server.WatchWrites)
		n.background.Go(n.Placer.HandOverWhileStalled)
		n.background.Go(n.Peers.KeepCounting)
		n.background.Go(n.Peers.ReportFullDisk)
		n.background.Go(n.Peers.KeepAnnouncing)
		n.background.Go(n.Peers.EndIfBarred)
		n.background.Go(n.Placer.AwaitReplicas)
	}
	n.Peers.WarnOfLateMaxFormat()
	n.Peers.TryUpgrade(ctx)
	n.background.Go(n.Peers.KeepUpgrading)
	n.background.Go(n.Placer.KeepPlan)
	if !n.Disk.StartWAL() {
		n.background.Go(n.Disk.KeepStartingWAL)
	}
	n.background.Go(func() { n.Jobs.TendStreams(n.Engine.PublishUnlessNewer) })
	if err := n.NATS.Listen(); err != nil {
		return nil, err
	}
	n.Kafka.Start()
	if cfg.KafkaEnabled {
		n.background.Go(n.Engine.FindStrayKeys)
		n.background.Go(n.Replicas.IndexTimestamps)
	}
	if n.Clustered {
		n.background.Go(n.Replicas.WatchContact)
		n.background.Go(n.Replicas.WatchLag)
		n.background.Go(n.Placer.KeepBridged)
	}
	if n.Clustered && n.Certs != nil {
		n.background.Go(n.Guard.WatchPauses)
	}
	n.background.Go(n.Replicas.NoteLosses)
	n.background.Go(n.Engine.LiftFences)
	if cfg.KafkaEnabled {
		n.background.Go(n.Engine.Groups.Sweep)
	}
	n.background.Go(n.Manager.RunExaminations)
	n.Started.Store(true)
	n.Log.Info("ready", zap.Stringer("address", n.Bound), zap.String("data", n.Disk.Data.Dir),
		zap.String("cluster", n.Identity.ClusterHex),
		zap.Uint64("node", n.Identity.Node), zap.Int("partitions", len(n.Replicas.Partitions.All())),
		zap.Bool("dev", cfg.Dev), zap.Duration("took", time.Since(began)))
	return n, nil
}
