package access

import (
	"slices"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/proto/wire"
)

// Readable returns the widest filters within wanted that a client may read, sorted. The result is nil if the client may
// read all of wanted, or if the ACLs do not decide. It is also nil if a deny removes only a part of a permission,
// because no filter can describe the rest. It audits nothing, as each read is still authorized.
func (gd *Guard) Readable(id *auth.Identity, wanted []string) []string {
	known := new(Answers)
	mayRead := func(filters ...string) bool { return gd.Decide(known, id, auth.Read, "", filters) == nil }
	if !gd.ByRules() || mayRead(wanted...) {
		return nil
	}
	var parts []string
	for _, aclFilter := range known.Filters {
		for _, filter := range wanted {
			if !wire.Overlap(aclFilter, filter) {
				continue
			}
			part := wire.Intersection(aclFilter, filter)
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

// deniedInPart reports whether an ACL denies the reading of some subjects of a filter, but not of all.
func (a *Answers) deniedInPart(filter string) bool {
	d := a.decision(auth.RightRead, filter)
	if d.Allowed || d.Rule == nil {
		return false
	}
	return !slices.ContainsFunc(d.Rule.Filters(), func(denied string) bool { return wire.Covers(denied, filter) })
}
