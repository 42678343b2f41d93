package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// maxZone is how long the name of a zone may be, in bytes. It is the limit of a label in Kubernetes.
const maxZone = 63

// ValidZone returns an error if zone cannot be the name of a zone. The empty name means that a node has none.
func ValidZone(zone string) error {
	bad := func(r rune) bool {
		return !('a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("._-", r))
	}
	if len(zone) > maxZone || strings.ContainsFunc(zone, bad) {
		return fmt.Errorf("zone %.80q must have at most %d letters, digits, '.', '_' and '-'", zone, maxZone)
	}
	return nil
}

// zones has the zone of each node that has one.
type zones map[uint64]string

// zones returns the zones of the nodes, or nil if there are fewer than two.
func (s *State) zones() zones {
	all, several, last := make(zones), false, ""
	for id, n := range s.Nodes {
		if n.Zone != "" {
			all[id], several, last = n.Zone, several || last != "" && last != n.Zone, n.Zone
		}
	}
	if !several {
		return nil
	}
	return all
}

// beside returns how many of the other nodes are in the zone of node id. A node without a zone is alone.
func (z zones) beside(id uint64, nodes []uint64) (count int) {
	if zone := z[id]; zone != "" {
		for _, other := range nodes {
			if other != id && z[other] == zone {
				count++
			}
		}
	}
	return count
}

// gain returns by how much the replicas on nodes are spread better if the one on node from moves to node to. Below 0 they are spread worse.
func (z zones) gain(nodes []uint64, from, to uint64) int {
	if z == nil {
		return 0
	}
	return z.beside(from, nodes) - z.beside(to, without(nodes, from))
}

// spread returns count of the nodes, which are sorted with the best first. It passes over a node for one in a zone that has fewer of the chosen
// ones, but only for one that is as good by equal.
func (z zones) spread(nodes []uint64, count int, equal func(a, b uint64) bool) (chosen []uint64) {
	left := slices.Clone(nodes)
	for range count {
		best := 0
		for i := 1; i < len(left) && z.beside(left[best], chosen) > 0 && equal(left[0], left[i]); i++ {
			if z.beside(left[i], chosen) < z.beside(left[best], chosen) {
				best = i
			}
		}
		chosen, left = append(chosen, left[best]), slices.Delete(left, best, best+1)
	}
	return chosen
}

// otherZone returns the move that spreads a partition better over the zones. from is 0 if there is none. may says which moves are allowed.
func (p *planner) otherZone(part *planned, may func(from, to uint64) bool) (from, to uint64) {
	for _, old := range part.want {
		if p.zones.beside(old, part.want) == 0 {
			continue
		}
		rest := without(part.want, old)
		for _, id := range p.nodes {
			if slices.Contains(part.want, id) || p.zones.gain(part.want, old, id) <= 0 || !may(old, id) {
				continue
			}
			if from == 0 || p.better(id, to, part, rest) || id == to && p.better(from, old, part, nil) {
				from, to = old, id
			}
		}
	}
	return from, to
}
