//go:build sim

package sim

import (
	"cmp"
	"flag"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/proto/wire"
)

// These flags replace choices of the seed.
var (
	flagNodes      = flag.Int("nodes", 0, "number of nodes: 1, or 3 to 9; default: the seed chooses up to 5")
	flagReplicas   = flag.Int("replicas", 0, "replication factor: 1, 3 or 5; default: the seed chooses")
	flagPartitions = flag.Uint("partitions", 0, "partitions of the first workload that has several; default: the seed chooses")
	flagBytes      = flag.Uint("bytes", 0, "size of the largest records; default: the seed chooses")
)

// shape is the size of the streams and their records.
type shape struct {
	replicas       int    // of a stream that does not set them
	manyPartitions uint32 // for one stream; 0: it has as few as the others
	largestValue   int
}

const (
	smallValueBytes = 400
	// A write of half that size bypasses the write-ahead log.
	largeValueBytes = 128 << 10
	// Values of half that size to that size need a large batch, and most of them memory of their own.
	hugeValueBytes = 3 << 20
)

var usualShape = shape{replicas: 3, largestValue: smallValueBytes}

// chooseShape sets the shape and the number of nodes. Only safety is promised with one replica.
func (r *trial) chooseShape(mode string) {
	fits := func(replicas, nodes int) bool {
		asked := cmp.Or(*flagReplicas, replicas) == replicas
		return asked && replicas <= nodes && nodes <= 9 && nodes != 2 && (replicas > 1 || mode == "safety")
	}
	var choices [][2]int
	for _, c := range [][2]int{{3, 3}, {1, 1}, {1, 3}, {3, 3}, {3, 3}, {3, 3}, {3, 4}, {3, 4}, {3, 5}, {5, 5}} {
		if c[1] = cmp.Or(*flagNodes, c[1]); fits(c[0], c[1]) {
			choices = append(choices, c)
		}
	}
	if len(choices) == 0 {
		r.t.Fatalf("-nodes %d -replicas %d: want 1 or 3 to 9 nodes, and 1, 3 or 5 replicas that fit on them; "+
			"one replica needs -mode safety", *flagNodes, *flagReplicas)
	}
	chosen := pick(choices...)
	sizes := slices.Repeat([]int{smallValueBytes, smallValueBytes, 8 << 10, largeValueBytes}, 4)
	sizes[len(sizes)-1] = hugeValueBytes
	r.shape = shape{
		replicas:       chosen[0],
		manyPartitions: cmp.Or(uint32(*flagPartitions), pick[uint32](0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 12, 24)),
		largestValue:   cmp.Or(int(*flagBytes), pick(sizes...)),
	}
	r.nodes = chosen[1]
}

// takePartitions returns the number of partitions for a new stream. Only the first gets many, which saves CPU time.
func (s *shape) takePartitions(few uint32) (n uint32) {
	n, s.manyPartitions = cmp.Or(s.manyPartitions, few), 0
	return n
}

// value is valueOf, but some values have at least half of the largest size.
func (s *shape) value(id string) []byte {
	if s.huge() && rand.N(40) == 0 {
		return valueNear(id, s.largestValue)
	}
	return s.ordinaryValue(id)
}

// ordinaryValue is value for a stream with the default limit.
func (s *shape) ordinaryValue(id string) []byte {
	if s.largestValue <= smallValueBytes || rand.N(12) > 0 {
		return valueOf(id)
	}
	if s.huge() {
		return valueNear(id, largeValueBytes)
	}
	return valueNear(id, s.largestValue)
}

func valueNear(id string, size int) []byte {
	return []byte(id + " " + strings.Repeat("x", size-rand.N(size/2)))
}

// huge reports whether the streams need a higher limit for their records.
func (s *shape) huge() bool { return s.largestValue > wire.MaxBatch-smallValueBytes }

// losingFaults lose synced data, so each stream needs several replicas.
var losingFaults = []string{"wipe", "flip", "badwal", "oldcopy"}

// possible removes the faults and workloads that this cluster is too small for.
func (r *trial) possible(names []string) []string {
	needNodes := []string{"oneway", "recover"}
	return slices.DeleteFunc(names, func(name string) bool {
		return r.replicas == 1 && slices.Contains(losingFaults, name) || r.nodes == 1 && slices.Contains(needNodes, name)
	})
}
