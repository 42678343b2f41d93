package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// Copy is a place outside a stream that may have its records, such as a backup, and that an erasure does not reach. See
// the message of that name in the admin API.
//
// Backups and mirrors are made by clients, so those clients register their copies. Each is stored as a note of the
// stream, with a Copy as JSON.
type Copy struct {
	Kind    string `json:"kind"`              // one of registeredKinds, "mirror source" or "dead letters"
	Place   string `json:"place"`             // where the copy is, such as a path, an address or a subject
	By      string `json:"by,omitempty"`      // the client that has registered it, or the queue of the dead letters
	Created int64  `json:"created,omitempty"` // Unix ms
	Stream  string `json:"-"`                 // the stream that stores the dead letters
}

const (
	maxCopies     = 64 // of one stream; concurrent calls can exceed it, but not catalog.MaxNotes
	maxPlaceBytes = 1 << 10
)

var registeredKinds = []string{"backup", "mirror", "restored stream"}

// note returns the key of the note that registers the copy.
func (c *Copy) note() streamnotes.Text {
	return streamnotes.Copies.Of(fmt.Sprintf("%x", wire.IDOf(c.Kind+" "+c.Place)))
}

func registeredCopies(st *catalog.Stream) (all []Copy) {
	for _, note := range streamnotes.Copies.All(st.Notes) {
		var one Copy
		if json.Unmarshal([]byte(note), &one) == nil {
			all = append(all, one)
		}
	}
	return all
}

// AddCopy registers a copy of a stream. It writes nothing if the copy is registered.
func (c *Caller) AddCopy(ctx context.Context, stream uint64, kind, place string) error {
	st, err := c.authorizedStream(ctx, auth.Read, stream)
	if err != nil {
		return err
	}
	one := Copy{Kind: kind, Place: place, By: c.id.Name, Created: c.engine.Config().Clock().UnixMilli()}
	if one.By == "" && c.id.Remote.IsValid() {
		one.By = c.id.Remote.Addr().String()
	}
	validPlace := place != "" && len(place) <= maxPlaceBytes && !strings.ContainsFunc(place, unicode.IsControl)
	switch {
	case !slices.Contains(registeredKinds, kind) || !validPlace:
		return &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf(
			"a copy needs one of the kinds %q, and a place of up to %d bytes without control characters",
			registeredKinds, maxPlaceBytes)}
	case one.note().In(st.Notes) != "":
		return nil
	case len(registeredCopies(st)) >= maxCopies:
		return &wire.Error{Code: wire.CodeLimit, Value: maxCopies, Message: fmt.Sprintf(
			"stream %q has %d registered copies: remove old ones with `tidewire stream copies %[1]s --forget`",
			st.Name, maxCopies)}
	}
	note, err := json.Marshal(one)
	if err == nil {
		_, err = c.engine.Catalog.UpdateStream(ctx, st.Name, catalog.StreamUpdate{Notes: one.note().Set(nil, string(note))})
	}
	return err
}

// noteFormerSource registers the source of a standby stream as a copy when the standby is promoted, by adding a note to
// notes. That source still has the records, and becomes the next standby.
func (en *Engine) noteFormerSource(st *catalog.Stream, notes catalog.Notes) {
	if st.Standby() && len(st.Notes)+len(notes) < catalog.MaxNotes {
		one := Copy{Kind: "mirror", Place: st.Mirror.Source, Created: en.Config().Clock().UnixMilli()}
		note, _ := json.Marshal(one) // it has no type that can fail
		one.note().Set(notes, string(note))
	}
}

// ForgetCopy removes the registered copies at a place, and reports whether there were any.
func (c *Caller) ForgetCopy(ctx context.Context, st *catalog.Stream, place string) (found bool, err error) {
	if err := c.mayErase(st, ""); err != nil {
		return false, err
	}
	gone := make(catalog.Notes)
	for _, one := range registeredCopies(st) {
		if one.Place == place {
			one.note().Set(gone, "")
		}
	}
	if len(gone) > 0 {
		_, err = c.engine.Catalog.UpdateStream(ctx, st.Name, catalog.StreamUpdate{Notes: gone})
	}
	return len(gone) > 0, err
}

// Copies returns the places that an erasure of the filter does not reach. An empty filter stands for any erasure.
// partial says that more queues may have dead letters.
func (c *Caller) Copies(ctx context.Context, st *catalog.Stream, filter string) (all []Copy, partial bool, err error) {
	if err := c.mayErase(st, filter); err != nil {
		return nil, false, err
	}
	all, partial = c.deadLetters(ctx, st, cmp.Or(filter, ">"))
	all = append(all, registeredCopies(st)...)
	if st.Mirror != nil {
		all = append(all, Copy{Kind: "mirror source", Place: st.Mirror.Source})
	}
	slices.SortFunc(all, func(a, b Copy) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Place, b.Place), cmp.Compare(a.By, b.By))
	})
	return slices.Compact(all), partial, nil
}

// deadLetters returns the dead-letter subjects of the stream's queues that may get records which match the filter, once
// for each partition.
func (c *Caller) deadLetters(ctx context.Context, st *catalog.Stream, filter string) (all []Copy, partial bool) {
	found, complete := c.engine.consumers.OfStream(ctx, st)
	for _, q := range found {
		overlaps := func(f string) bool { return wire.Overlap(f, filter) }
		if q.Config.DeadLetter == "" || !slices.ContainsFunc(q.Config.Filters, overlaps) {
			continue
		}
		if scope.Authorize(c.MayUnaudited, q.Name, new(q.Scope().ToLook()), nil) != nil {
			complete = false
			continue
		}
		one := Copy{Kind: "dead letters", Place: q.Config.DeadLetter, By: q.Name}
		to := c.engine.Catalog.State().StreamOf(one.Place)
		if to != nil && c.Could(auth.Describe, to.Name, to.AllSubjects()...) {
			one.Stream = to.Name
		}
		all = append(all, one)
	}
	return all, !complete
}
