package raft

// farBehind is how many entries a voter may lack before it counts as missing: it could not take the place of another voter soon.
const farBehind = 10_000

// AtRisk reports whether the group stops if one more voter fails, because another is already missing. Only the leader knows: AtRisk is false on
// other replicas. It sees only what Raft sees, so a voter with a full disk counts until it is far behind.
func (g *Group) AtRisk() bool {
	if !g.IsLeader() || g.ledFor() < g.cfg.HeartbeatTimeout { // a new leader has not heard all others yet
		return false
	}
	last := g.cfg.Log.Bounds().Last
	voters, missing := 0, 0
	for _, m := range g.Members() {
		if !m.Voter {
			continue
		}
		voters++
		if !g.answers(m) || m.Matched+farBehind < last {
			missing++
		}
	}
	return missing > 0 && voters-missing <= voters/2+1
}
