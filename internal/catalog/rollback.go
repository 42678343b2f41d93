package catalog

import (
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
)

// A node with CatalogConfig.MaxFormat announces that format as the newest that it reads. So all nodes, of any version,
// hold newer formats back as they do for an old node, also while that node is down.

// Release is an earlier build of Tidewire.
type Release struct {
	Name   string
	Format int // the newest that it reads
}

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
	for r.Allowed < commandFormat && s.AllRead(r.Allowed+1) == nil {
		r.Allowed++
	}
	for _, n := range s.members() {
		if n.Knows() > n.Formats && (r.Max == 0 || n.Formats < r.Max) {
			r.Max = n.Formats
		}
	}
	for _, release := range releases {
		if release.Format >= s.Format {
			r.To = append(r.To, release)
		}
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
	return fmt.Sprintf("%x/%d", name, commandFormat)
}

// Knows returns the newest format of the node's version, even if the node holds it back.
func (n *Node) Knows() int {
	_, suffix, _ := strings.Cut(n.Run, "/")
	format, _ := strconv.Atoi(suffix) // 0 without a suffix
	return max(format, n.Formats)
}

// heldBack is the error for a format above the MaxFormat of a node.
func heldBack(format, limit int, node string) error {
	return &NodeError{reason: ErrUnsupported, Detail: fmt.Sprintf("this needs data format %d, and the setting cluster.max-format of %s "+
		"holds the cluster at %d for a rollback: remove the setting from all nodes and restart them", format, node, limit)}
}
