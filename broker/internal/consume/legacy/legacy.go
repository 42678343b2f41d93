// Package legacy creates and changes consumers as version 0.2.0 does, until the cluster uses format 21. After that it
// serves only the consumers that stay out of the catalog, such as those of NATS clients. consume.Consumers.Definer is the gate.
//
// Each partition has its own copy of a consumer, from the first join on. The leaders ask each other for the settings and
// the start. docs/guides/upgrade.md lists where that falls short.
package legacy

import (
	"sync"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/internal/auth"
)

// Definer implements consume.LegacyDefiner.
type Definer struct {
	*env.Env
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers

	applicant func(auth.Identity) consume.Applicant
}

// New returns the Definer of a node. applicant stands for a client of another node.
func New(cs *consume.Consumers, ps *peer.Peers, rs *replica.Replicas, applicant func(auth.Identity) consume.Applicant) *Definer {
	d := &Definer{Env: cs.Env, peers: ps, replicas: rs, consumers: cs, applicant: applicant}
	peer.Handle(ps, peer.AskDeclare, d.answerDeclare)
	return d
}

// memory is what the leader of a partition remembers. It implements consume.LegacyMemory.
type memory struct {
	mu      sync.Mutex       // its holder does not call the partition
	madeFor map[string]reach // by the name of the consumer; see noteReach
	expired expiredConsumers
}

// Attach implements consume.LegacyDefiner.
func (*Definer) Attach() consume.LegacyMemory { return &memory{madeFor: make(map[string]reach)} }

func memoryOf(a *consume.Partition) *memory { return a.Legacy.(*memory) }
