package diagnose

// examineVersions adds the nodes for whose upgrade moves wait.
func (s *Snapshot) examineVersions(found *Findings) {
	for _, n := range s.Nodes {
		if !n.DelaysMoves {
			continue
		}
		f := found.add(levelWarning, "moves-wait", n.About(), "Replica moves wait until node %d is upgraded.", n.Id).
			because("With its version, a failure during a move can lose acknowledged records.").
			do("Upgrade the node. The moves then continue by themselves.")
		if !n.Reachable {
			f.do("If it is gone for good:", "cluster", "remove", n.Id)
		}
	}
}
