package engine

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
)

// restoreSourcesRequest asks the leader of a partition to add a page of sources.
type restoreSourcesRequest struct {
	Stream    uint64
	Partition uint32
	Page      []byte
}

// restoreSourcesAnswer answers a restoreSourcesRequest.
type restoreSourcesAnswer struct {
	Full    bool        `json:",omitempty"` // the partition had no room for some of the sources
	Refused *wire.Error `json:",omitempty"`
}

// RestoreSources adds an encoded page of sources to a partition of a stream that is being restored. A missing source
// can only cause a repeat, so it is no error if some have to be left out: leftOut says why.
func (c *Caller) RestoreSources(ctx context.Context, stream uint64, partition uint32,
	encoded []byte) (leftOut string, err error) {
	en := c.engine
	st, err := c.authorizedStream(ctx, auth.CreateStream, stream)
	if err != nil {
		return "", err
	}
	page, err := decodeSources(encoded)
	if err != nil {
		return "", &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("the sources are not valid: %v", err)}
	}
	state, err := en.confirmedState(ctx)
	if err != nil {
		return "", err
	}
	if !HasSources(state) {
		return fmt.Sprintf("the cluster does not use data format %d", catalog.NewestFormat), nil
	}
	allowed := slices.DeleteFunc(page, func(s sources.Saved) bool { return !c.mayRestoreSource(state, s.Key) })
	if len(allowed) < len(page) {
		leftOut = "you may not use the consumers that have stored some of its records"
	}
	var answer restoreSourcesAnswer
	r := restoreSourcesRequest{Stream: stream, Partition: partition, Page: allowed.Encode()}
	if err := en.replicas.AtLeader(ctx, st, partition, peer.AskRestoreSources, r, &answer); err != nil {
		return "", err
	}
	if answer.Refused != nil {
		return "", answer.Refused
	}
	if answer.Full {
		leftOut = "a partition has too many records of unfinished work"
	}
	return leftOut, nil
}

// decodeSources decodes a page that a client has sent.
func decodeSources(encoded []byte) (sources.Page, error) {
	page, err := sources.DecodePage(encoded)
	for i := 0; i < len(page) && err == nil; i++ {
		if s := &page[i]; !s.IsImport() {
			err = cmp.Or(wire.ValidConsumerName(s.Consumer), wire.ValidStreamName(s.Stream))
		}
	}
	return page, err
}

// mayRestoreSource reports whether the client may bring a source into a stream that it restores.
func (c *Caller) mayRestoreSource(state *catalog.State, k sources.Key) bool {
	if k.IsImport() { // an import concerns only this stream, whose records the client supplies too
		return true
	}
	if subjects, known := scopeOfSource(state, k); known {
		return scope.Authorize(c.MayIndirectly, k.Consumer, subjects, nil) == nil
	}
	// The catalog gets a restored consumer only when the restore of its stream ends, and that stream may be restored
	// later. So the client must have the permissions to create such a consumer itself.
	input := state.Stream(k.Stream)
	switch {
	case input == nil:
		return c.ReadsAll() || !c.engine.guard.ByRules()
	case input.HoldsCopies() && !c.Could(auth.CreateStream, input.Name, input.AllSubjects()...):
		return false
	}
	return c.Could(auth.Read, input.Name, input.AllSubjects()...)
}

// answerRestoreSources serves a restoreSourcesRequest at the leader.
func (en *Engine) answerRestoreSources(ctx context.Context, r restoreSourcesRequest) (answer restoreSourcesAnswer, err error) {
	page, err := sources.DecodePage(r.Page)
	if err != nil {
		return answer, err
	}
	part, err := en.replicas.FindLed(r.Stream, r.Partition)
	if err != nil {
		return answer, err
	}
	if part.Confirm(ctx) != nil { // the high watermark must cover all restored records
		return answer, part.NotLeader()
	}
	if st := en.LatestOf(part); !st.FromBackup() {
		answer.Refused = &wire.Error{Code: wire.CodeUnsupported, Message: fmt.Sprintf(
			"stream %q is not being restored: sources can be restored only into a new stream", st.Name)}
		return answer, nil
	}
	end := part.High()
	now := en.Config().Clock().UnixMilli()
	var commands [][]byte
	for _, s := range page {
		s = s.Without(end, math.MaxUint64)
		full := false
		part.Raft.ReadSources(func(t *sources.Table) { full = t.Limit(s.Key) > 0 })
		switch {
		case s.Empty():
		case full:
			answer.Full = true
		default:
			commands = append(commands, sources.Restore(s, end, now))
		}
	}
	err = en.writable(part)
	if err == nil {
		err = part.Raft.ChangeSources(commands...)
	}
	if err != nil {
		answer.Refused = en.WireError(err)
	}
	return answer, nil
}
