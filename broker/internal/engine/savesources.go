package engine

import (
	"context"
	"encoding/base64"
	"maps"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
)

// This file reads the sources of a partition for a backup. restoresources.go writes them.

// HoldSources begins or ends a hold, during which the streams with these names release no pins. No names mean all
// streams. It leaves out those that the client may not read. For broken, see consume.Consumers.HoldSources.
func (c *Caller) HoldSources(ctx context.Context, id string, names []string, end bool) (broken bool, err error) {
	state, err := c.engine.confirmedState(ctx)
	if err != nil || !HasSources(state) {
		return false, err
	}
	hold := consume.SourceHold{ID: id, End: end}
	names = slices.Sorted(slices.Values(names))
	for _, st := range state.Streams {
		_, named := slices.BinarySearch(names, st.Name)
		if (named || len(names) == 0) && c.Could(auth.Read, st.Name, st.AllSubjects()...) {
			hold.Streams = append(hold.Streams, st.ID)
		}
	}
	if len(hold.Streams) == 0 {
		return false, nil
	}
	slices.Sort(hold.Streams)
	return c.engine.consumers.HoldSources(ctx, hold), nil
}

// confirmedState returns the catalog with all changes that were confirmed before the call.
func (en *Engine) confirmedState(ctx context.Context) (*catalog.State, error) {
	if err := en.ConfirmCatalog(ctx); err != nil {
		return nil, err
	}
	return en.Catalog.State(), nil
}

// SavedSources is a page of the sources of a partition. It has the fields of SaveSourcesResponse in the admin API.
type SavedSources struct {
	Page     sources.Page
	Next     string
	End      uint64
	Withheld bool
}

// saveSourcesRequest asks the leader of a partition for a page of its sources.
type saveSourcesRequest struct {
	Stream    uint64
	Partition uint32
	After     []byte `json:",omitempty"` // an encoded cursor
}

// saveSourcesAnswer answers a saveSourcesRequest.
type saveSourcesAnswer struct {
	Page      []byte `json:",omitempty"`
	More      bool   `json:",omitempty"`
	End       uint64
	Consumers []sources.Key `json:",omitempty"` // only in the first page: the consumers with pins; see unfinishedKeys
}

var errSourcesToken = &wire.Error{Code: wire.CodeMalformed, Message: "page_token is not from an earlier page"}

// SaveSources returns a page of the sources of a partition, as far as the client may see them. Their hashes reveal
// something about the records, so the client must be allowed to read the stream.
func (c *Caller) SaveSources(ctx context.Context, stream uint64, partition uint32,
	token string) (out SavedSources, err error) {
	en := c.engine
	st, err := c.authorizedStream(ctx, auth.Describe, stream)
	if err == nil {
		err = c.May(auth.Read, st.Name, st.AllSubjects()...)
	}
	if err != nil {
		return out, err
	}
	r := saveSourcesRequest{Stream: stream, Partition: partition}
	r.After, err = base64.RawURLEncoding.DecodeString(token)
	if _, invalid := cursorOf(r.After); err != nil || invalid != nil {
		return out, errSourcesToken
	}
	state, err := en.confirmedState(ctx)
	if err != nil || !HasSources(state) {
		return out, err
	}
	hidden := func(k sources.Key) bool { return !k.IsImport() && !c.seesSource(state, k) }
	var answer saveSourcesAnswer
	for more := true; more && len(out.Page) == 0; more = answer.More { // skip pages that are entirely hidden
		answer = saveSourcesAnswer{}
		if err := en.replicas.AtLeader(ctx, st, partition, peer.AskSaveSources, r, &answer); err != nil {
			return out, err
		}
		page, err := sources.DecodePage(answer.Page)
		if err != nil || len(page) == 0 {
			return out, err
		}
		r.After = cursorAfter(page)
		// Withheld does not depend on the token, or the client could find the names by trying tokens.
		out.Withheld = out.Withheld || slices.ContainsFunc(answer.Consumers, hidden)
		out.Page = slices.DeleteFunc(page, func(s sources.Saved) bool { return hidden(s.Key) })
	}
	if len(out.Page) > 0 && out.Page[0].IsImport() {
		out.End = answer.End
	}
	if answer.More { // the token names the last source that the client has seen
		out.Next = base64.RawURLEncoding.EncodeToString(cursorAfter(out.Page))
	}
	return out, nil
}

// cursorAfter returns the encoded cursor at the end of a page that is not empty.
func cursorAfter(page sources.Page) []byte {
	cursor := page[len(page)-1].Cursor()
	return cursor.Append(nil)
}

// cursorOf decodes a cursor. It returns nil for no bytes.
func cursorOf(b []byte) (*sources.Saved, error) {
	if len(b) == 0 {
		return nil, nil
	}
	cursor, err := sources.DecodeSaved(b)
	return &cursor, err
}

// answerSaveSources serves a saveSourcesRequest at the leader.
func (en *Engine) answerSaveSources(ctx context.Context, r saveSourcesRequest) (answer saveSourcesAnswer, err error) {
	after, err := cursorOf(r.After)
	if err != nil {
		return answer, err
	}
	part, err := en.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return answer, err
	}
	if part.Confirm(ctx) != nil { // the sources must cover all records that were acknowledged before
		return answer, part.NotLeader()
	}
	page, more, end := part.Raft.SourcesPage(after)
	answer = saveSourcesAnswer{Page: page.Encode(), More: more, End: uint64(end)}
	if after == nil {
		keys := make(unfinishedKeys)
		part.Raft.ReadSources(func(t *sources.Table) { keys.add(t.Consumers) })
		answer.Consumers = slices.Collect(maps.Keys(keys))
	}
	return answer, nil
}

// seesSource reports whether the client may see the consumer of a source.
func (c *Caller) seesSource(state *catalog.State, k sources.Key) bool {
	subjects, known := scopeOfSource(state, k)
	if !known {
		return c.ReadsAll() || !c.engine.guard.ByRules()
	}
	return scope.Authorize(c.MayUnaudited, k.Consumer, new(subjects.ToLook()), nil) == nil
}

// scopeOfSource returns the scope of a source's consumer, if the catalog has that consumer.
func scopeOfSource(state *catalog.State, k sources.Key) (_ *scope.Consumer, known bool) {
	input := state.Stream(k.Stream)
	if input == nil {
		return nil, false
	}
	consumer := state.Consumers.Reading(k.Consumer, input.ForConsumers())
	if consumer == nil {
		return nil, false
	}
	return consume.ScopeOf(&consumer.Config), true
}
