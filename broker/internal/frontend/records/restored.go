package records

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// This file computes the times with which a saved position survives a restore of its stream.
//
// All records before a position were stored by its valid_time. If the stream is later restored from an older backup,
// new records reuse those offsets. With the time, client.Client.FirstUnread finds the records that the reader would
// otherwise skip.

// ValidTime returns the next valid_time of a reader in a stream. before is the previous one, and nil at first. passed is
// the storage time up to which the reader has read the stream's records.
func (s *Service) ValidTime(stream uint64, before *timestamppb.Timestamp, passed time.Time) *timestamppb.Timestamp {
	ms := passed.UnixMilli()
	var created int64
	if st := s.state().Streams[stream]; st != nil {
		created = st.Created
	}
	switch beforeMs := before.AsTime().UnixMilli(); {
	case before == nil:
		ms = max(ms, created, time.Now().UnixMilli())
	case ms <= beforeMs: // the time never moves back
		return before
	case created > beforeMs: // the stream was restored meanwhile, and a later time would hide that in its other partitions
		return before
	}
	return timestamppb.New(time.UnixMilli(ms))
}

// CreateTime returns the stream_create_time of positions in a stream, or nil if this node does not know the stream.
func (s *Service) CreateTime(stream uint64) *timestamppb.Timestamp {
	if st := s.state().Streams[stream]; st != nil {
		return timestamppb.New(time.UnixMilli(st.Created))
	}
	return nil
}

// LocalValidTime returns the valid_time that a saved position has in this cluster. The reader may have stayed with the
// original stream while this copy took records of its own. It has read none of those, so the result is at most the time
// when the copy diverged.
func (s *Service) LocalValidTime(p *logv1.Position) *timestamppb.Timestamp {
	st := s.state().Stream(p.Stream)
	created := p.StreamCreateTime.AsTime().UnixMilli()
	if st == nil || p.StreamCreateTime == nil || created == st.Created {
		return p.ValidTime
	}
	diverged := max(st.Created, streamnotes.Promoted.In(st.Notes)) // a stream that was created later is not the original
	if diverged < created || diverged >= p.ValidTime.AsTime().UnixMilli() {
		return p.ValidTime
	}
	return timestamppb.New(time.UnixMilli(diverged))
}
