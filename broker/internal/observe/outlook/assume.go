package outlook

import (
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// An assumption is a "what if" of a forecast: a lost node, more nodes, more traffic, another retention, or a larger disk.

// Limits of the assumptions.
const (
	maxAssumptions = 300 // a fix may enlarge the disk of each node
	maxAdded       = 100
	maxFactor      = 1e6

	week    = forecast.Ahead * forecast.Slot
	year    = 365 * 24 * time.Hour // the longest horizon
	century = 100 * year           // the longest retention
)

// AssumptionError says why an assumption is refused.
type AssumptionError string

func (e AssumptionError) Error() string { return string(e) }

func assumptionErrorf(format string, args ...any) error {
	return AssumptionError(fmt.Sprintf(format, args...))
}

// scenario is the combined effect of a list of assumptions.
type scenario struct {
	lost    []uint64                             // the nodes that are lost
	added   int                                  // the number of new nodes
	traffic float64                              // the factor for all traffic
	keep    map[string][]*adminv1.KeepAssumption // by stream, in their order
	disk    map[uint64]float64                   // more bytes, by node
}

func emptyScenario() *scenario {
	return &scenario{traffic: 1, keep: make(map[string][]*adminv1.KeepAssumption), disk: make(map[uint64]float64)}
}

// assume checks assumptions and adds them up. A stream that is hidden counts as one that does not exist.
func (c *Cluster) assume(all []*adminv1.Assumption, hidden func(string) bool) (*scenario, error) {
	a := emptyScenario()
	for _, one := range all {
		set := fieldsSet(one)
		var err error
		switch {
		case set != 1:
			err = assumptionErrorf("each needs exactly one field that is not 0, and one has %d", set)
		case one.LoseNode != 0:
			a.lost = append(a.lost, one.LoseNode)
			if c.node(one.LoseNode) == nil {
				err = assumptionErrorf("there is no node %d", one.LoseNode)
			}
		case one.AddNodes != 0:
			// min keeps a huge number from overflowing, and still fails the check below.
			a.added += int(min(one.AddNodes, maxAdded+1))
			if a.added > maxAdded {
				err = assumptionErrorf("at most %d nodes can be added", maxAdded)
			}
		case one.Keep != nil:
			a.keep[one.Keep.Stream] = append(a.keep[one.Keep.Stream], one.Keep)
			err = c.checkKeep(one.Keep, a, hidden)
		case one.AddDisk != nil:
			a.disk[one.AddDisk.Node] += float64(one.AddDisk.Bytes)
		default:
			a.traffic *= one.Traffic
			err = checkFactor(a.traffic)
		}
		if err != nil {
			return nil, err
		}
	}
	// Check the disks last, because a disk may belong to a node that a later assumption adds.
	for id := range a.disk {
		isAdded := id > c.LastNode && id <= c.LastNode+uint64(a.added)
		if c.node(id) == nil && !isAdded {
			return nil, assumptionErrorf("there is no node %d", id)
		}
	}
	return a, nil
}

// fieldsSet counts the fields of a message that are set.
func fieldsSet(m protoreflect.ProtoMessage) (n int) {
	m.ProtoReflect().Range(func(protoreflect.FieldDescriptor, protoreflect.Value) bool {
		n++
		return true
	})
	return n
}

func checkFactor(f float64) error {
	inRange := f >= 1/maxFactor && f <= maxFactor // false for NaN
	if !inRange {
		return assumptionErrorf("a factor must be between a millionth and a million, not %v", f)
	}
	return nil
}

// checkKeep validates an assumption about a stream's retention. a must already include k.
func (c *Cluster) checkKeep(k *adminv1.KeepAssumption, a *scenario, hidden func(string) bool) error {
	at := slices.IndexFunc(c.Partitions, func(p Partition) bool { return p.Stream == k.Stream })
	switch {
	case at < 0 || hidden(k.Stream):
		return assumptionErrorf("there is no stream %q", k.Stream)
	case c.Partitions[at].Sealed:
		return assumptionErrorf("stream %s is sealed, so its limits cannot change", k.Stream)
	case fieldsSet(k) != 2: // the stream, and one more
		return assumptionErrorf("stream %s needs either a factor or a time or a size", k.Stream)
	case k.MaxBytes > 0 && c.Partitions[at].KeepsWhenFull:
		return assumptionErrorf("a size limit deletes no records of stream %s, which is compacted or rejects publishes when it is full",
			k.Stream)
	case k.LocalBytes > 0 && !c.Partitions[at].Tiered:
		return assumptionErrorf("stream %s has no tiered storage", k.Stream)
	case k.MaxAge != nil && (k.MaxAge.AsDuration() < time.Second || k.MaxAge.AsDuration() > century):
		return assumptionErrorf("stream %s needs a time between a second and 100 years", k.Stream)
	case k.Factor == 0:
		// The cases above have checked a time or a size. The rest is about a factor.
		return nil
	case !c.Partitions[at].Limited && !slices.ContainsFunc(a.keep[k.Stream], setsRetention):
		return assumptionErrorf("stream %s has no limit that a factor could change: give a time, such as 7d", k.Stream)
	}
	product := 1.0
	for _, one := range a.keep[k.Stream] {
		if one.Factor != 0 {
			product *= one.Factor
		}
	}
	return checkFactor(product)
}

func setsRetention(k *adminv1.KeepAssumption) bool { return k.MaxAge != nil || k.MaxBytes > 0 }

// limits returns the limits of a stream under the assumptions.
func (a *scenario) limits(stream string, l Limits) Limits {
	for _, k := range a.keep[stream] {
		switch {
		case k.MaxAge != nil:
			l.MaxAge = k.MaxAge.AsDuration()
		case k.MaxBytes > 0:
			l.MaxBytes = Lower(float64(k.MaxBytes), l.CountBytes)
		case k.LocalBytes > 0:
			l.MoveBytes = float64(k.LocalBytes)
		default:
			l.MaxBytes *= k.Factor
			l.CountBytes *= k.Factor
			if l.MaxAge > 0 {
				l.MaxAge = time.Duration(min(max(float64(l.MaxAge)*k.Factor, 1), float64(century)))
			}
		}
	}
	return l
}

// horizon returns how far to look ahead. A stream that keeps its records longer grows until they reach the new age.
func (a *scenario) horizon(all []reportedReplica) time.Duration {
	horizon := week
	for _, h := range all {
		was := h.Limits.log().MaxAge
		is := a.limits(h.stream.Name, h.Limits).log().MaxAge
		if was > 0 && is > was {
			horizon = max(horizon, is)
		}
	}
	const day = 24 * time.Hour
	return min((horizon + day - 1).Truncate(day), year)
}
