package catalog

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

// zones returns the zones of the nodes. It returns nil if they make no difference: if there are fewer than two, or each has only one node.
func (s *State) zones() zones {
	all := make(zones)
	names := make(map[string]bool)
	for id, n := range s.Nodes {
		if n.Zone != "" {
			all[id] = n.Zone
			names[n.Zone] = true
		}
	}
	if len(names) < 2 || len(names) == len(all) {
		return nil
	}
	return all
}

// count returns how many of the nodes are in a zone, apart from one. A node without a zone is alone.
func (z zones) count(zone string, nodes []uint64, apart uint64) (count int) {
	if zone == "" {
		return 0
	}
	for _, id := range nodes {
		if id != apart && z[id] == zone {
			count++
		}
	}
	return count
}

// beside returns how many of the other nodes are in the zone of node id.
func (z zones) beside(id uint64, nodes []uint64) int { return z.count(z[id], nodes, id) }

// gain returns by how much the replicas on nodes are spread better if the one on node from moves to a zone. Below 0 they are spread worse.
func (z zones) gain(nodes []uint64, from uint64, to string) int {
	return z.beside(from, nodes) - z.count(to, nodes, from)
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

// byZone returns the disks of the nodes that pass a test, with a list for each zone. So a search can leave out a whole zone at once.
func (p *planner) byZone(may func(id uint64) bool) (all [][]*space) {
	places := make(map[string]int)
	for _, id := range p.nodes {
		if !may(id) {
			continue
		}
		i, known := places[p.zones[id]]
		if !known {
			i = len(all)
			places[p.zones[id]] = len(all)
			all = append(all, nil)
		}
		all[i] = append(all[i], p.disks[id])
	}
	return all
}

// otherZone returns the move to one of targets that spreads a partition better over the zones. from is 0 if there is none. may says which moves
// are allowed.
func (p *planner) otherZone(part *planned, targets [][]*space, may func(from uint64, to *space) bool) (from, to uint64) {
	for _, old := range part.want {
		if p.zones.beside(old, part.want) == 0 {
			continue
		}
		for _, zone := range targets {
			if p.zones.gain(part.want, old, p.zones[zone[0].node]) <= 0 {
				continue
			}
			rest := without(part.want, old)
			for _, target := range zone {
				id := target.node
				if !slices.Contains(part.want, id) && may(old, target) && (from == 0 || p.better(id, to, part, rest) || id == to && p.better(from, old, part, nil)) {
					from, to = old, id
				}
			}
		}
	}
	return from, to
}
