package peer

import (
	"sync"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/raft"
)

func (ps *Peers) CountAgain() error                                      { return ps.announceCount() }
func (d *detector) Campaign(server raft.ServerID, turns [][]*raft.Group) { d.campaign(server, turns) }
func (g *gossip) Mu() *sync.Mutex                                        { return &g.mu }
func (g *gossip) Serf() *catalog.Gossip                                  { return g.serf }
func (ps *Peers) Detector() *detector                                    { return ps.detector }
func (ps *Peers) Gossip() *gossip                                        { return ps.gossip }
func (ps *Peers) Reported(m catalog.Node)                                { ps.learnAddress(m) }

func (ps *Peers) Expelled(by *Claim, key string, refusal error) bool {
	return ps.noteExpulsion(by, key, refusal)
}

func (ps *Peers) CheckClaim(theirs Claim) error { return ps.checkClaim(&theirs, nil) }
