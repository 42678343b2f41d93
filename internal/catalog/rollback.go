package catalog

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
)

// An operator can keep the way back to an earlier release open by limiting the data format. A node with
// CatalogConfig.MaxFormat announces that format as the newest that it reads. All nodes, of any version, then treat it
// as an old node, and begin no newer format, even while it is down.

// Release is an earlier build of Tidewire.
type Release struct {
	Name   string
	Format int // the newest that it reads
}

// lastRelease is the only build to which a cluster can return.
var lastRelease = Release{Name: "0.3.0", Format: FloorFormat}

// Rollback says to which builds a cluster can return.
type Rollback struct {
	Used    int       // the newest format that the cluster has written
	Allowed int       // the newest format that it may write
	Max     int       // the lowest MaxFormat of a node; 0 if no node holds formats back
	To      []Release // the builds that read Used, newest first
}

// Rollback returns the formats of the cluster, and the builds that read its data.
func (s *State) Rollback() Rollback {
	r := Rollback{Used: s.Format, Allowed: s.Format, Max: s.maxFormat}
	if s.Accepts(NewestFormat) == nil {
		r.Allowed = NewestFormat
	}
	for _, n := range s.members() {
		holdsBack := n.Knows() > n.Formats
		if holdsBack && (r.Max == 0 || n.Formats < r.Max) {
			r.Max = n.Formats
		}
	}
	if s.Format <= lastRelease.Format {
		r.To = []Release{lastRelease}
	}
	return r
}

// NewRun returns a value for Node.Run. If the node has a MaxFormat, the value ends with the newest format of this
// version. A field of its own would not do, because older nodes drop it from commands and snapshots.
func NewRun(maxFormat int) string {
	name := make([]byte, 8)
	_, _ = rand.Read(name) // never fails: crypto/rand
	if maxFormat == 0 {
		return fmt.Sprintf("%x", name)
	}
	return fmt.Sprintf("%x/%d", name, NewestFormat)
}

// Knows returns the newest format of the node's version, even if the node holds it back.
func (n *Node) Knows() int {
	_, suffix, _ := strings.Cut(n.Run, "/")
	format, _ := strconv.Atoi(suffix) // 0 without a suffix
	return max(format, n.Formats)
}
