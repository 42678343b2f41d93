package consume

import (
	"sync"

	"github.com/tidewire/tidewire/broker/internal/consume/prefetch"
	"github.com/tidewire/tidewire/internal/consumers"
)

func (cs *Consumers) ConsumersHere(r consumersRequest) ([]State, error) { return cs.consumersHere(r) }
func (cs *Consumers) CountBacklogs()                                    { cs.countBacklogs() }
func (a *Partition) CountLeft(all []State, everyone bool, budget *int64) {
	a.countLag(all, everyone, budget, budget)
}
func (a *Partition) Counts() *counts           { return &a.counts }
func (a *Partition) Groups() map[string]*group { return a.groups }
func (a *Partition) Mu() *sync.Mutex           { return &a.mu }
func (a *Partition) State() *consumers.State   { return &a.state }

var Expire = (*Partition).expire
var PublishDead = (*Partition).publishDead

type ConsumersRequest = consumersRequest

const CountBytes = countBytes

func (c *counts) Known() *map[uint64]counted { return &c.known }
func (g *group) Members() []*Member          { return g.members }
func (g *group) Pumping() bool               { return g.pumping }
func (g *group) Unreadable(err error) bool   { return g.handleReadError(err, nil) }

func (m *Member) Parked() bool { return m.parked }

const MostPosted = prefetch.MostUnsent

const FirstPacked, PartHeader, SecondPart = firstPacked, partHeader, secondPart

var LetterPlace = letterPlace
