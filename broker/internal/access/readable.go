package access

import (
	"slices"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Readable returns the widest filters within wanted that a client may read, sorted. A filter cannot leave subjects out, so
// a permission that a deny overlaps gives none. The result is nil if the client may read all of wanted, or if the ACLs do
// not decide. It audits nothing: each read is still authorized.
func (gd *Guard) Readable(id *auth.Identity, wanted []string) []string {
	known := new(Answers)
	mayRead := func(filters ...string) bool { return gd.Decide(known, id, auth.Read, "", filters) == nil }
	if !gd.ByRules() || mayRead(wanted...) {
		return nil
	}
	var parts []string
	for _, ruled := range known.Filters {
		for _, filter := range wanted {
			if !wire.Overlap(ruled, filter) {
				continue
			}
			part := wire.Intersection(ruled, filter)
			covers := func(other string) bool { return wire.Covers(other, part) }
			if !slices.ContainsFunc(parts, covers) && mayRead(part) {
				parts = slices.DeleteFunc(parts, func(other string) bool { return wire.Covers(part, other) })
				parts = append(parts, part)
			}
		}
	}
	slices.Sort(parts)
	return parts
}
