package cluster

// Leads reports whether this node leads the catalog's Raft group.
func (c *Catalog) Leads() bool { return c.group.IsLeader() }

// CommitLag returns how many entries of this node's catalog log are not yet known to be committed.
func (c *Catalog) CommitLag() uint64 { return c.group.CommitLag() }
