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
		letter := 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z'
		digit := '0' <= r && r <= '9'
		return !letter && !digit && !strings.ContainsRune("._-", r)
	}
	if len(zone) > maxZone || strings.ContainsFunc(zone, bad) {
		return fmt.Errorf("zone %.80q must have at most %d letters, digits, '.', '_' and '-'", zone, maxZone)
	}
	return nil
}

// zones has the zone of each node that has one.
type zones map[uint64]string

// zones returns the zones of the nodes. It returns nil if they make no difference: if there are fewer than two, or each
// has only one node.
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

// count returns how many of the nodes, other than the node apart, are in a zone. It returns 0 for the empty zone,
// because a node without a zone shares it with no other.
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

// inSameZone returns how many of the nodes, other than id, are in the zone of node id.
func (z zones) inSameZone(id uint64, nodes []uint64) int { return z.count(z[id], nodes, id) }

// gain returns how much better the replicas on nodes are spread if the one on the node from moves to the zone to: the
// number of replicas that share its zone now, minus the number afterwards. Below 0 they are spread worse.
func (z zones) gain(nodes []uint64, from uint64, to string) int {
	return z.inSameZone(from, nodes) - z.count(to, nodes, from)
}

// spread chooses count of the nodes, which are sorted with the best first. It skips a node in favour of a later one
// whose zone has fewer chosen nodes, but only if equal says that the later one is as good as the best.
func (z zones) spread(nodes []uint64, count int, equal func(a, b uint64) bool) (chosen []uint64) {
	left := slices.Clone(nodes)
	for range count {
		best := 0
		// Stop at a node whose zone is still unused, or at the first node that is worse than the best remaining one.
		for i := 1; i < len(left) && z.inSameZone(left[best], chosen) > 0 && equal(left[0], left[i]); i++ {
			if z.inSameZone(left[i], chosen) < z.inSameZone(left[best], chosen) {
				best = i
			}
		}
		chosen = append(chosen, left[best])
		left = slices.Delete(left, best, best+1)
	}
	return chosen
}

// byZone returns the disks of the nodes that pass a test, with a list for each zone. So a search can leave out a whole
// zone at once.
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

// otherZone returns the move to one of targets that spreads a partition better over the zones. from is 0 if there is
// none. may says which moves are allowed.
func (p *planner) otherZone(part *planned, targets [][]*space, may func(from uint64, to *space) bool) (from, to uint64) {
	for _, old := range part.want {
		// A replica that is alone in its zone cannot be spread better.
		if p.zones.inSameZone(old, part.want) == 0 {
			continue
		}
		for _, zone := range targets {
			if p.zones.gain(part.want, old, p.zones[zone[0].node]) <= 0 {
				continue
			}
			rest := without(part.want, old)
			for _, target := range zone {
				id := target.node
				if slices.Contains(part.want, id) || !may(old, target) {
					continue
				}
				switch {
				case from == 0, // the first possible move
					p.better(id, to, part, rest),               // a better target
					id == to && p.better(from, old, part, nil): // same target; from is the better one to keep
					from, to = old, id
				}
			}
		}
	}
	return from, to
}
