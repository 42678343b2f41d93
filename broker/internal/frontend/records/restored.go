package records

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// All records before a position were stored by its valid_time. With that time, client.Client.FirstUnread finds the
// records that the reader would skip in an older copy of the stream.

// ValidTime returns the valid_time of a reader in a stream, after it has passed the records stored up to a time. before
// is the previous value, and nil at first.
func (s *Service) ValidTime(stream uint64, before *timestamppb.Timestamp, passed time.Time) *timestamppb.Timestamp {
	ms := passed.UnixMilli()
	var created int64
	if st := s.state().Streams[stream]; st != nil {
		created = st.Created
	}
	switch was := before.AsTime().UnixMilli(); {
	case before == nil:
		ms = max(ms, created, time.Now().UnixMilli())
	case ms <= was, created > was: // if the stream was restored meanwhile, a later time would hide that in its other partitions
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

// ValidHere returns the valid_time that a saved position has in this cluster. The reader may have stayed at the original
// of a stream while this copy took its own records. It has had none of those, however late its time is.
func (s *Service) ValidHere(p *logv1.Position) *timestamppb.Timestamp {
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
