package engine

import (
	"context"
	"sync"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/engine/groups"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/upkeep"
)

// Engine runs the operations that clients request, in any protocol. A node has one. As returns it for one client.
type Engine struct {
	*env.Env

	disk      *disk.Disk
	guard     *access.Guard
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers
	jobs      *upkeep.Jobs
	placer    *placement.Placer
	adoptNATS AdoptNATS

	Groups  *groups.Groups
	Surveys KeySurveys // of streams that are about to become compacted

	roomMu          sync.Mutex // guards pendingReplicas
	pendingReplicas int        // replicas of streams that are being created or undeleted

	writables sync.Map      // a cache, by the name of a quota; see writableBy
	rates     quota.Streams // this node's shares of the rate limits of streams

	keyBudgetRefresh keyBudgetRefresh
	restores         restoreOrder
}

// New returns the Engine of a node. It starts nothing.
func New(nodeEnv *env.Env, dk *disk.Disk, gd *access.Guard, ps *peer.Peers, rs *replica.Replicas, cs *consume.Consumers,
	jb *upkeep.Jobs, pl *placement.Placer, adopt AdoptNATS) *Engine {
	en := &Engine{
		Env:       nodeEnv,
		disk:      dk,
		guard:     gd,
		peers:     ps,
		replicas:  rs,
		consumers: cs,
		jobs:      jb,
		placer:    pl,
		adoptNATS: adopt,
	}
	en.Groups = groups.New(nodeEnv, dk, gd, ps, cs)
	peer.Handle(ps, peer.AskClients, en.answerClients)
	peer.Handle(ps, peer.AskUsage, en.usageHere)
	peer.Handle(ps, peer.AskDemand, en.answerDemand)
	peer.Handle(ps, peer.AskRestore, en.answerRestore)
	peer.Handle(ps, peer.AskSaveSources, en.answerSaveSources)
	peer.Handle(ps, peer.AskRestoreSources, en.answerRestoreSources)
	peer.Handle(ps, peer.AskUnfinishedWork, en.answerUnfinishedWork)
	peer.Handle(ps, peer.AskSettle, en.answerSettle)
	peer.Handle(ps, peer.AskRestoreAhead, en.answerRestoreAhead)
	peer.Handle(ps, peer.AskKeyStates, en.answerKeyStates)
	peer.Handle(ps, peer.AskKeySurvey, en.answerKeySurvey)
	peer.Handle(ps, peer.AskKeyRoom, en.answerKeyRoom)
	peer.Handle(ps, peer.AskTombstones, en.answerTombstones)
	peer.Handle(ps, peer.AskPublish, func(ctx context.Context, r forwardRequest) (peer.Nothing, error) {
		return peer.Nothing{}, en.forwardHere(ctx, r)
	})
	return en
}
