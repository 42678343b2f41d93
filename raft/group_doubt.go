package raft

// Doubt reports whether this replica may lack entries that it has acknowledged, because of corruption or a torn
// write. unheard are the servers that must answer before it can help to elect a leader.
func (g *Group) Doubt() (doubt bool, unheard []ServerID) {
	r := g.current()
	if r == nil || !endOf(g.cfg.Log).below(g.cfg.Stable.missing()) {
		return false, nil
	}
	r.trans.ends.mu.Lock()
	defer r.trans.ends.mu.Unlock()
	for _, m := range g.Members() {
		if _, heard := r.trans.ends.of[m.Server]; m.Voter && m.Server != g.cfg.Server && !heard {
			unheard = append(unheard, m.Server)
		}
	}
	return true, unheard
}
