package peer

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/semver"

	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// oldestVersion is the oldest release with whose nodes this node works.
const oldestVersion = "0.3.0"

// refuseOldNode returns an error if a node that connects is older than oldestVersion. software is from its HELLO.
//
// The two nodes cannot work together, so one must end. If the cluster already uses a data format that the old node
// cannot read (catalog.FloorFormat), that is the old node. Otherwise AwaitCatalog ends this one, and its earlier build
// can still use the data directory.
func (ps *Peers) refuseOldNode(software string, theirs *Claim) error {
	version := strings.TrimPrefix(software, "tidewire/")
	if semver.Compare("v"+version, "v"+oldestVersion) >= 0 {
		return nil
	}
	refusal := &wire.Error{
		Code: wire.CodeDenied,
		Message: fmt.Sprintf(
			"this node works only with nodes of %s or later: start the node with the version of the others", oldestVersion),
	}
	if ps.disk.AtFloor() || ps.Catalog.State().Format >= catalog.FloorFormat {
		return refusal
	}
	ps.mu.Lock()
	ps.refusal = &env.ClusterError{
		Id: explain.ClusterTooOld,
		Err: fmt.Errorf(
			"node %d at %s runs Tidewire %q: stop all nodes and start them with this build, or upgrade to %s first",
			theirs.Node, theirs.Address, version, oldestVersion),
	}
	ps.mu.Unlock()
	refusal.Bits = wire.ErrorRetriable
	refusal.RetryAfter = time.Second
	return refusal
}

// EarlierBuildRuns reports whether this node is connected to one that lacks catalog.NewestFormat.
func (ps *Peers) EarlierBuildRuns() bool {
	linked := ps.LinkedServers()
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return slices.ContainsFunc(linked, func(server raft.ServerID) bool {
		return ps.formats[server] < catalog.NewestFormat
	})
}
