package admin

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Mirrors sums up the mirrors and read-only streams that the caller may see; nil if there are none. It asks no other
// node.
func (s *Server) Mirrors(ctx context.Context) *diagnose.Mirrors {
	state := s.state()
	sees := s.streamVisibility(ctx)
	var all []*adminv1.Stream
	for _, st := range state.Living() {
		if (st.Mirror != nil || st.ReadOnly != nil) && sees(st) {
			all = append(all, new(adminv1.Stream))
			describeRole(state, st, all[len(all)-1])
		}
	}
	return diagnose.SumMirrors(all...)
}

// unmirrored returns the streams that a mirror process could not create. It leaves out the names that the viewer may
// not see.
func (v *viewer) unmirrored() (all []diagnose.Unmirrored) {
	for _, name := range slices.Sorted(maps.Keys(v.catalog.Mirrors)) {
		r := v.catalog.Mirrors[name]
		if r.Stream != 0 {
			continue
		}
		planned := &catalog.Stream{Name: name, Subjects: access.NewSubjects(name, nil)}
		if v.sees(cmp.Or(v.catalog.Stream(name), planned)) {
			all = append(all, diagnose.Unmirrored{Name: name, Problem: r.Problem, Heard: time.UnixMilli(r.Heard)})
		}
	}
	if len(all) > 0 && !v.seesAllStreams() {
		for i := range all {
			all[i].Problem = hiddenErrorText // it may name the stream that is in the way
		}
	}
	return all
}
