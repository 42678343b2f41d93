package peer

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// reportEvery is how often a node tells the others that its disk stays full.
	reportEvery = 500 * time.Millisecond
	// reportLife is how long such a report counts. A silent node may have room, so clients wait for it.
	reportLife = 3 * time.Second
)

// diskReport tells the other nodes whether a node's disk stays full (askDiskFull).
type diskReport struct {
	Node uint64 `json:"node"`
	Full bool   `json:"full"`
}

// fullDisks has the nodes whose disks stay full, including this one.
type fullDisks struct {
	until       sync.Map    // the time at which a node's report expires, by node
	anyReported atomic.Bool // some node has reported a full disk; until then, publishes need no lookups
}

// receive stores a node's report.
func (f *fullDisks) receive(_ context.Context, r diskReport) (Nothing, error) {
	if r.Full {
		f.until.Store(r.Node, time.Now().Add(reportLife))
		f.anyReported.Store(true)
	} else {
		f.until.Delete(r.Node)
	}
	return Nothing{}, nil
}

func (f *fullDisks) hasRoom(node uint64) bool {
	until, reported := f.until.Load(node)
	return !reported || time.Now().After(until.(time.Time))
}

// HasRoom returns true unless the node has recently reported that its disk stays full.
func (ps *Peers) HasRoom(node uint64) bool { return ps.full.hasRoom(node) }

// ReportFullDisk runs until the node stops. It tells all nodes while its disk stays full, and once when that ends.
func (ps *Peers) ReportFullDisk() {
	wasFull := false
	for range ps.Every(reportEvery) {
		full := ps.disk.Space.Stays.Load()
		if full || wasFull {
			ctx, cancel := context.WithTimeout(ps.Ctx, reportEvery)
			servers := ps.Everyone(ps.Catalog.State())
			request := diskReport{Node: ps.Identity.Node, Full: full}
			for range AskAll[Nothing](ctx, ps, servers, askDiskFull, request) {
				// The answers do not matter: reports are repeated, and expire.
			}
			cancel()
		}
		wasFull = full
	}
}

// CheckRoom returns an error if a partition has several replicas, and too many of them are on full disks to form a
// majority. A full follower accepts neither records nor changes of consumers. It does not block.
func (ps *Peers) CheckRoom(st *catalog.Stream, partition uint32) error {
	if !ps.full.anyReported.Load() || int(partition) >= len(st.Partitions) { // the stream may just have grown
		return nil
	}
	p := &st.Partitions[partition]
	withRoom := 0
	for _, node := range p.Nodes {
		if ps.full.hasRoom(node) {
			withRoom++
		}
	}
	voters := min(len(p.Nodes)-len(p.Joining), len(p.Wanted())) // the fewest during a move
	if len(p.Nodes) == 1 || withRoom > voters/2 {
		return nil
	}
	var full []string
	for _, node := range slices.DeleteFunc(slices.Sorted(slices.Values(p.Nodes)), ps.full.hasRoom) {
		full = append(full, fmt.Sprint("node ", node))
	}
	const othersMay = false
	e := ps.disk.Space.Refusal(othersMay)
	e.About = wire.About{Stream: st.Name, Partition: partition, HasPartition: true, Detail: wire.DetailDiskFull}
	e.Message = "the disk is almost full on " + strings.Join(full, " and ") +
		"; nothing is stored until a majority of the replicas has room"
	return e
}
