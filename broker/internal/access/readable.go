package access

import (
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Readable returns the widest filters within wanted that a client may read, sorted. The result is nil if the client may
// read all of wanted, or if the ACLs do not decide. It is also nil if a deny takes only a part of a permission, because no
// filter can say what is left. It audits nothing: each read is still authorized.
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
			if known.deniedInPart(part) {
				return nil
			}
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

// deniedInPart reports whether a deny takes some subjects of a filter from a reader, but not all.
func (a *Answers) deniedInPart(filter string) bool {
	d := a.decision(auth.RightRead, filter)
	if d.Allowed || d.Rule == nil {
		return false
	}
	return !slices.ContainsFunc(d.Rule.Filters(), func(denied string) bool { return wire.Covers(denied, filter) })
}
