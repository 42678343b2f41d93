package diagnose

import "github.com/tidewire/tidewire/internal/text/prose"

// ConnectionLoad is how many connections of clients a node has.
type ConnectionLoad struct {
	Open   int    `json:"open"`
	Limit  int    `json:"limit"`
	Holder Sender `json:"holder,omitzero"` // the client with most of them, if the load is high
	Held   int    `json:"held,omitempty"`

	Busiest BusyClient `json:"busiest,omitzero"`
}

// BusyClient is a client that causes most of a node's traffic, in bytes a second.
type BusyClient struct {
	Sender
	Publishes float64 `json:"publishes,omitempty"`
	Reads     float64 `json:"reads,omitempty"`
}

// leastBusy is the rate below which a client fills no link or disk.
const leastBusy = 100 << 10

// nameBusiest adds to a finding about slowness the client that causes most traffic at one of the nodes.
func (f *Finding) nameBusiest(nodes ...*Node) {
	for _, n := range nodes {
		if c := n.Load.Busiest; c.Publishes+c.Reads >= leastBusy {
			f.because("Most client traffic of node %d comes from the %s, which publishes %s/s and reads %s/s there.",
				n.Id, c.Sender,
				prose.Size(uint64(c.Publishes)), prose.Size(uint64(c.Reads))).
				do("If that client is the cause, reduce its traffic, or throttle it with a quota.")
			return
		}
	}
}

// High reports whether the node has 80% of the connections that it may have.
func (l *ConnectionLoad) High() bool { return l.Limit > 0 && 5*l.Open >= 4*l.Limit }

// Budget is memory that stored data fill, in bytes. At Limit the node refuses new keys.
type Budget struct {
	Holds string `json:"holds"`
	Used  int64  `json:"used"`
	Limit int64  `json:"limit"`
}

// examineResources finds a node that runs out of connections, memory or inodes.
func examineResources(found *Findings, n *Node) {
	if l := &n.Load; l.High() {
		f := found.add(levelWarning, "connections-high", n.About(), "Node %d is running out of connections.", n.Id).
			mergeable(n, "", "The connections of %s are running out.").
			because("It has %s, and refuses new clients at %s.", prose.Count(l.Open), prose.Count(l.Limit))
		if l.Held > 1 {
			f.because("The %s holds %s of them.", l.Holder, prose.Count(l.Held))
		}
		f.do("Look for a client that leaks connections:", "client", "ls", "--node", n.Id, "--sort", "idle").
			do("If all are needed, raise limits.max-connections. Its default follows the limit of open files (ulimit -n) and memory.limit.")
	}
	for _, b := range n.Budgets {
		if 4*b.Used >= 3*b.Limit {
			found.add(levelWarning, "memory-filling", n.About(), "Node %d is running out of memory for %s.", n.Id, b.Holds).
				because("They take %s. At %s, the KV buckets that it leads refuse new %s.",
					prose.Size(uint64(b.Used)), prose.Size(uint64(b.Limit)), b.Holds).
				do("Raise memory.limit and restart the node, or purge what is not needed. Look for the largest streams:",
					"stream", "ls")
		}
	}
	if n.NoInodes {
		found.add(LevelProblem, "disk-no-inodes", n.About(), "The file system of node %d has no free inodes.", n.Id).
			mergeable(n, "", "The file systems of %s have no free inodes.").
			because("The node exits when it cannot create a file, however many bytes are free.").
			do("Remove other small files from it; df -i and du --inodes show them.")
	}
}
