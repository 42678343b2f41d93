package messages

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// Find returns the message that a request names, or nil.
func (s Stream) Find(ctx context.Context, r *jsapi.GetRequest) (found *Message, err error) {
	if r.Last != "" { // another node may lead by now, and have a newer message
		if err := s.Log.Confirm(ctx); err != nil {
			return nil, err
		}
	}
	for {
		offset, exists, err := s.locate(r)
		if err != nil || !exists {
			return nil, err
		}
		// As in LastOf, a subject has no last message if that is a tombstone.
		found, exists, err = s.copyAt(ctx, offset, func(record *streamrules.Record) bool {
			isTombstone := r.Last == string(record.Subject) && s.Rules.Deleting.Load() && protocol.IsTombstone(record.Record)
			return !isTombstone
		})
		if err != nil || exists {
			return found, err
		}
		s.Rules.Mu.Lock()
		s.Rules.Index.Hide(offset) // it has expired, or was erased
		s.Rules.Mu.Unlock()
	}
}

// locate returns the offset of the message that a request names. If the message may be among lost ones, that is an error.
func (s Stream) locate(r *jsapi.GetRequest) (offset uint64, exists bool, err error) {
	from := max(r.Seq, 1) - 1
	if !r.Time.IsZero() {
		if from, err = s.offsetAt(r.Time); err != nil {
			return 0, false, err
		}
	}
	var lost subjectindex.Loss
	search := func(x *subjectindex.Index) {
		to := x.Next
		switch {
		case r.Last != "":
			offset, exists = x.Newest(subjectindex.NewSelection(r.Last))
		case r.Next != "":
			offset, exists = x.Find(from, subjectindex.NewSelection(r.Next))
		case !r.Time.IsZero():
			offset, exists = x.Find(from, nil)
		default:
			offset = from
			exists = x.At(from) != 0 // the subject ID 0 stands for no record
			to = r.Seq
		}
		switch {
		case !exists:
			lost = x.LostIn(from, to)
		case r.Last != "":
			lost = x.LostIn(offset, to)
		}
	}
	if r.Last != "" {
		err = s.Rules.LookLast([]string{r.Last}, search)
	} else {
		err = s.Rules.LookFrom(from, search)
	}
	return offset, exists, cmp.Or(err, jsapi.AmongLost(lost))
}

// LastOf returns the sequence of the last visible message that matches a subject or filter, and the end of the log.
// last is 0 if there is no such message, or if it is a tombstone. It is an error if a later message may be lost.
// If findLast is false, LastOf finds only the end.
func (s Stream) LastOf(subject string, findLast bool) (last, end uint64, err error) {
	if !findLast {
		err = s.Rules.LookFrom(streamrules.End, func(x *subjectindex.Index) { end = x.Next })
		return 0, end, err
	}
	var lost subjectindex.Loss
	err = s.Rules.LookLast([]string{subject}, func(x *subjectindex.Index) {
		end = x.Next
		if offset, found := x.Newest(subjectindex.NewSelection(subject)); found {
			last = Sequence(offset)
		}
		lost = x.LostIn(last, end)
	})
	if err == nil {
		err = jsapi.AmongLost(lost)
	}
	if err == nil && last > 0 && s.Rules.Deleting.Load() {
		_, err = s.lookAt(last-1, func(r *streamrules.Record) {
			if protocol.IsTombstone(r.Record) {
				last = 0
			}
		})
		if errors.Is(err, streamrules.ErrLost) { // the key can still get a new value
			err = nil
		}
	}
	return last, end, err
}

// offsetAt returns the first record that may have arrived at t or later. Record times have whole milliseconds. So the
// result can be an earlier record of the same millisecond, unless the node remembers when the records were committed.
func (s Stream) offsetAt(t time.Time) (uint64, error) {
	offset, err := s.Log.OffsetAt(t.UnixMilli())
	if err != nil {
		return offset, err
	}
	// Clients add one nanosecond to a record's time to ask for the records after it. So skip the
	// millisecond's first record.
	if t.UnixNano()%int64(time.Millisecond) == 1 {
		offset++
	}
	// This node's clock may differ from the one that gave the records their times.
	later, err := s.Log.OffsetAt(t.UnixMilli() + 1)
	return min(max(offset, s.Log.CommittedBefore(t)), later), err
}

// StartOffset returns the offset of a consumer's start time, if it has one.
func (s Stream) StartOffset(c *jsapi.ConsumerConfig) (uint64, error) {
	if c.StartTime == nil {
		return 0, nil
	}
	return s.offsetAt(*c.StartTime)
}

// CoverStart extends the index to where a new consumer begins, and returns an offset for LookAtStart.
func (s Stream) CoverStart(c *jsapi.ConsumerConfig, position *uint64) (from uint64, err error) {
	switch c.Deliver {
	case "new":
		from = streamrules.End
	case "last":
		from = streamrules.End
		err = s.Rules.LookLast(c.AllFilters(), nil)
	case "by_start_sequence":
		from = c.StartSeq - 1
	case "by_start_time":
		from, err = s.StartOffset(c)
	}
	if err != nil {
		return 0, err
	}
	if position != nil {
		from = min(from, *position)
	}
	if c.Deliver != "last_per_subject" {
		from = s.Rules.Needs(from, c.AllFilters())
	}
	return from, s.Rules.Cover(from)
}

// LookAtStart calls f with the index in which a consumer starts. The last record that CoverStart has found for a new
// one may be gone by now.
func (s Stream) LookAtStart(c *jsapi.ConsumerConfig, isNew bool, from uint64, f func(*subjectindex.Index)) error {
	if isNew && c.Deliver == "last" {
		return s.Rules.LookLast(c.AllFilters(), f)
	}
	return s.Rules.LookFrom(from, f)
}
