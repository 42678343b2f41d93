package engine

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// gate is the check that every record passes on its way into a log, whether a client publishes it, a backup restores
// it, or the node copies it as a dead letter. This is where a publish is authorized:
//
//   - The stream is not sealed.
//   - The stream captures the subject, and the client may publish it.
//   - A new record has a time that every protocol can express, and is within the stream's limit. A copy of a stored
//     record keeps its time, and may have any size: a refusal would lose it, or block its queue.
//   - A header that removes all older records needs the permission to erase them.
//   - A key of a KV bucket needs the permission to publish the bucket's subject.
type gate struct {
	caller   *Caller // nil: the node copies a record for a client that has passed Caller.MayForward
	restores bool    // the records may also have subjects that the stream has captured before

	// A cache: the last subject that passed, with the stream and the ACLs as they were then.
	subject       []byte
	stream        *catalog.Stream
	rules         *access.Rules
	mayChangeKeys bool // the client may also change the keys of that stream
}

// Workspace has the buffers that the admission of a batch needs. Producers that run on the same goroutine share one.
type Workspace struct {
	mayTakeLong bool                // the caller is not an event loop, so a batch may take long
	raw         []byte              // the records of a compressed batch
	subjects    map[string]struct{} // the allowed subjects of a mixed batch
	ids         []byte              // the result of scopeIDs
	hashInput   []byte              // scratch of scopeIDs
	keys        raft.Keys           // the result of keysOf
	sources     []sources.Ref       // the result of sourcesOf
	headers     []wire.Header       // scratch of checkDelays
}

// check applies the gate to the records of a batch whose checksum is right. It returns the decompressed records, which
// are valid until the next use of w.
func (g *gate) check(w *Workspace, st *catalog.Stream, b *wire.Batch) (raw []byte, err error) {
	if st.Sealed {
		return nil, st.SealedError("takes no more records")
	}
	if !b.Mixed() {
		if err := g.allow(st, b.Subject); err != nil {
			return nil, err
		}
	}
	// A compressed batch is stored as it came. It is decompressed here once, up to MaxBatch, because records that do
	// not decode would fail at every reader.
	if b.Compressed() && w.raw == nil {
		w.raw = make([]byte, 0, wire.MaxBatch)
	}
	raw, err = b.Raw(w.raw)
	if err == nil {
		err = b.Check(raw)
	}
	if err != nil {
		return nil, env.BadBatch(err)
	}
	if g.caller != nil && !g.restores {
		if err := cmp.Or(b.CheckTimes(), checkSizes(st, b, raw)); err != nil {
			return nil, err
		}
	}
	if b.Mixed() {
		if err := g.allowAll(w, st, b.Iterate(raw)); err != nil {
			return nil, err
		}
	}
	mayHaveRollup := b.Headers() && bytes.Contains(raw, []byte(streamrules.RollupHeader)) // cheaper than decoding
	if mayHaveRollup && indexOfFirst(b.Iterate(raw), removesAll) >= 0 {
		if g.caller == nil {
			return nil, &wire.Error{Code: wire.CodeDenied,
				Message: "the node copies no record with the header " + streamrules.RollupHeader}
		}
		if err := g.caller.May(auth.EraseRecords, st.Name, st.AllSubjects()...); err != nil {
			return nil, &RecordError{Index: indexOfFirst(b.Iterate(raw), removesAll), Err: err}
		}
	}
	guardsKeys := g.caller != nil && st.KeepLatest > 0 && !g.mayChangeKeys
	if guardsKeys && indexOfFirst(b.Iterate(raw), (*wire.Record).HasKey) >= 0 {
		if err := g.caller.mayChangeKeys(st); err != nil {
			return nil, &RecordError{Index: indexOfFirst(b.Iterate(raw), (*wire.Record).HasKey), Err: err}
		}
		g.mayChangeKeys = true
	}
	return raw, nil
}

// checkSizes refuses the records that exceed the limit of the stream, and names them all.
func checkSizes(st *catalog.Stream, b *wire.Batch, raw []byte) error {
	if len(raw) <= st.RecordLimit.Bytes() && !b.Large() {
		return nil
	}
	var refusal *wire.Error
	var refused []uint32
	it := b.Iterate(raw)
	for rec := (wire.Record{}); it.Next(&rec); {
		size := wire.Size{Record: rec.Size(), Batch: len(b.Bytes)}
		if e, large := errors.AsType[*wire.Error](st.RecordLimit.Check(st.Name, size)); large {
			refusal = cmp.Or(refusal, e)
			refused = append(refused, rec.OffsetDelta)
		}
	}
	if refusal == nil {
		return nil
	}
	refusal.Records = wire.Bitmap(refused)
	return refusal
}

// indexOfFirst returns the index of the first record that matches, or -1.
func indexOfFirst(it wire.Iterator, matches func(*wire.Record) bool) int {
	for rec := (wire.Record{}); it.Next(&rec); {
		if matches(&rec) {
			return int(rec.OffsetDelta)
		}
	}
	return -1
}

// RecordError says which record is the first reason for the refusal of a batch.
type RecordError struct {
	Index int
	Err   error
}

func (e *RecordError) Error() string { return e.Err.Error() }

func (e *RecordError) Unwrap() error { return e.Err }

// removesAll reports whether a record has a NATS rollup header that replaces all older records of the stream. With the
// value "sub", it replaces only those of its own subject, which is how NATS clients remove a key.
func removesAll(r *wire.Record) bool {
	for h := range r.Headers {
		if string(h.Name) == streamrules.RollupHeader && string(h.Value) != "sub" {
			return true
		}
	}
	return false
}

// mayChangeKeys returns an error if the stream is a KV bucket, and the client may not publish the bucket's subject,
// which is its name. A record replaces the older ones with its key, whatever their subjects are.
func (c *Caller) mayChangeKeys(st *catalog.Stream) error {
	if st.KeepLatest == 0 || !st.MayHave(st.Name) {
		return nil
	}
	err := c.May(auth.Publish, "", st.Name)
	if denied, ok := errors.AsType[*auth.DeniedError](err); ok && denied.Advice != "" {
		explained := *denied
		explained.Advice = "a record with a key changes the KV bucket of that name, so " + denied.Advice
		return &explained
	}
	return err
}

// MayForward returns an error unless the node may publish for the client, with any key, to subjects that match the
// filters. The node does that for dead letters and for redrives.
func (c *Caller) MayForward(filters ...string) error {
	if err := c.May(auth.Publish, "", filters...); err != nil {
		return err
	}
	for _, st := range c.engine.Catalog.State().Living() {
		if st.KeepLatest > 0 && slices.ContainsFunc(filters, func(f string) bool { return env.Overlaps(st, f) }) {
			if err := c.mayChangeKeys(st); err != nil {
				return err
			}
		}
	}
	return nil
}

// SubjectError says that a stream does not capture a subject. It unwraps to the error that native clients get.
type SubjectError struct {
	Subject string
	wireErr *wire.Error
}

func (e *SubjectError) Error() string { return e.wireErr.Error() }

func (e *SubjectError) Unwrap() error { return e.wireErr }

// allow decides whether a record of this subject may be stored in the stream.
func (g *gate) allow(st *catalog.Stream, subject []byte) error {
	var rules *access.Rules
	if g.caller != nil {
		rules = g.caller.engine.guard.Rules()
	}
	if g.stream != st || g.rules != rules {
		// The stream or the ACLs have changed, so the cached decisions do not hold any more.
		g.subject = g.subject[:0]
		g.stream = st
		g.rules = rules
		g.mayChangeKeys = false
	} else if len(subject) > 0 && string(g.subject) == string(subject) {
		return nil
	}
	name := string(subject)
	if err := wire.ValidSubject(name); err != nil {
		return err
	}
	belongs := st.Captures(name) || g.restores && st.MayHave(name) // MayHave includes former subjects
	if !belongs {
		e := &wire.Error{
			Code:    wire.CodeSubjectMismatch,
			Subject: strings.Clone(string(name)),
			Message: fmt.Sprintf("subject %q is not captured by stream %q (%q): ask METADATA for its stream",
				name, st.Name, st.Subjects),
		}
		if st.MayHave(name) {
			e.Value = wire.SubjectRemoved
		}
		return &SubjectError{Subject: name, wireErr: e}
	}
	if g.caller != nil {
		if err := g.caller.May(auth.Publish, "", name); err != nil {
			return err
		}
	}
	g.subject = append(g.subject[:0], subject...)
	return nil
}

const (
	// mixedSubjects is how many allowed subjects of a mixed batch are cached if the stream has few filters. Other
	// subjects are checked again each time.
	mixedSubjects = 1024
	// MostMatches is how many comparisons of a subject with a filter one mixed batch may cost the event loop. They take
	// 7 to 15 ms. With up to 16 filters, no batch needs as many.
	MostMatches = 1 << 20
)

// allowAll calls allow for the records of a mixed batch, which has several subjects. It checks each subject only once,
// because a few compressed bytes can hold tens of thousands of records.
func (g *gate) allowAll(w *Workspace, st *catalog.Stream, it wire.Iterator) error {
	if w.subjects == nil {
		w.subjects = make(map[string]struct{})
	}
	filters := len(st.Subjects)
	matches := 0
	cacheSize := mixedSubjects
	if g.caller != nil {
		filters += len(g.caller.aclCache.Filters)
	}
	if filters*math.MaxUint16 > MostMatches { // a batch with the most records could exceed the limit
		cacheSize = MostMatches / filters // enough for all subjects, so each is counted once
	}
	defer func() {
		if len(w.subjects) > mixedSubjects {
			w.subjects = nil // a map never shrinks
		}
	}()
	clear(w.subjects)
	for rec := (wire.Record{}); it.Next(&rec); {
		if _, known := w.subjects[string(rec.Subject)]; known {
			continue
		}
		matches += filters
		if matches > MostMatches && !w.mayTakeLong {
			return &wire.Error{Code: wire.CodeLimit, Value: uint64(MostMatches / filters),
				Message: fmt.Sprintf(
					"more than %d subjects in one batch, for %d filters of the stream and of the ACLs: send smaller batches",
					MostMatches/filters, filters)}
		}
		if err := g.allow(st, rec.Subject); err != nil {
			return &RecordError{Index: int(rec.OffsetDelta), Err: err}
		}
		if len(w.subjects) < cacheSize {
			w.subjects[string(rec.Subject)] = struct{}{}
		}
	}
	return nil
}

// checkDelays refuses a record whose delay is so long that retention would delete it before a queue could deliver it.
func (w *Workspace) checkDelays(st *catalog.Stream, it wire.Iterator) error {
	defer func() { clear(w.headers[:cap(w.headers)]) }() // they refer to the batch
	for rec := (wire.Record{}); it.Next(&rec); {
		w.headers = w.headers[:0]
		for h := range rec.Headers {
			w.headers = append(w.headers, h)
		}
		if _, err := wire.CheckDelay(w.headers, st.Retention.MaxAge); err != nil {
			return err
		}
	}
	return nil
}
