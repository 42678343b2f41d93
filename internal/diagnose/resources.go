package diagnose

import "github.com/tidewire/tidewire/internal/prose"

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
			f.because("Most client traffic of node %d comes from the %s, which publishes %s/s and reads %s/s there.", n.Id, c.Sender,
				prose.Size(uint64(c.Publishes)), prose.Size(uint64(c.Reads))).
				do("If that client is the cause, reduce its traffic, or throttle it with a quota.")
			return
		}
	}
}

// High reports whether the node has 80% of the connections that it may have.
func (l *ConnectionLoad) High() bool { return l.Limit > 0 && 5*l.Open >= 4*l.Limit }

// examineResources finds a node that runs out of connections or inodes.
func examineResources(found *Findings, n *Node) {
	if l := &n.Load; l.High() {
		f := found.add(levelWarning, "connections-high", n.About(), "Node %d is running out of connections.", n.Id).
			shares(n, "", "The connections of %s are running out.").
			because("It has %s, and refuses new clients at %s.", prose.Count(l.Open), prose.Count(l.Limit))
		if l.Held > 1 {
			f.because("The %s holds %s of them.", l.Holder, prose.Count(l.Held))
		}
		f.do("Look for a client that leaks connections:", "client", "ls", "--node", n.Id, "--sort", "idle").
			do("If all are needed, raise limits.max-connections. Its default follows the limit of open files (ulimit -n) and memory.limit.")
	}
	if n.NoInodes {
		found.add(LevelProblem, "disk-no-inodes", n.About(), "The file system of node %d has no free inodes.", n.Id).
			shares(n, "", "The file systems of %s have no free inodes.").
			because("The node exits when it cannot create a file, however many bytes are free.").
			do("Remove other small files from it; df -i and du --inodes show them.")
	}
}
