package messages

import (
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/broker/internal/replica/subjectindex"
)

// maxDeleted is how many sequences of deleted messages an answer lists at most. That many fit into one message.
const maxDeleted = 40_000

// State returns the "state" of STREAM.INFO, without the number of consumers. If the request has a filter, it also counts
// the messages of each matching subject. A request without options gets an estimate if the stream offers one.
func (s Stream) State(r *jsapi.InfoRequest) (out jsapi.StreamState, err error) {
	filter := r.Filter
	estimate, err := s.Rules.Estimate()
	if err != nil {
		return out, err
	}
	var first, newest, end uint64
	inStore := false // the first record is in object storage, and an estimate does not wait for its download
	if estimate != nil && *r == (jsapi.InfoRequest{}) {
		first = estimate.First
		newest = estimate.End - 1
		end = estimate.End
		inStore = estimate.InStore
		out.Messages = estimate.Records
		out.Bytes = estimate.Bytes
	} else {
		err := s.Rules.Look(func(x *subjectindex.Index) {
			out.Messages = x.Seen
			out.Bytes = x.Bytes
			first = x.Oldest()
			end = x.Next
			out.Subjects = len(x.ByName)
			newest = x.Skipped.Back(end, 1)
			out.NumDeleted = max(int(x.Skipped.Records(first, end))-int(x.Seen), 0)
			if r.Deleted && out.NumDeleted <= maxDeleted {
				for offset := range x.Gaps {
					out.Deleted = append(out.Deleted, Sequence(offset))
				}
			}
			if filter == "" {
				return
			}
			out.BySubject = make(map[string]uint64)
			x.Each(subjectindex.NewSelection(filter), func(s *subjectindex.Subject) { out.BySubject[s.Name] = s.Count })
		})
		if err != nil {
			return out, err
		}
	}
	if r.Deleted && out.NumDeleted > maxDeleted {
		return out, jsapi.Refuse(400, 10003,
			"the stream has %d deleted messages, and an answer lists at most %d: leave out deleted_details",
			out.NumDeleted, maxDeleted)
	}
	out.LastSeq = end
	if end == 0 {
		return out, nil
	}
	out.FirstSeq = Sequence(first)
	if last := s.Rules.LastTime(); last != 0 {
		out.LastTime = TimeOf(last)
	}
	if out.Messages == 0 {
		return out, nil
	}
	// A record that cannot be read has no time. The rest of the answer is still right.
	if !inStore {
		_, _ = s.lookAt(first, func(r *streamrules.Record) { out.FirstTime = TimeOf(r.Stored) })
	}
	_, _ = s.lookAt(newest, func(r *streamrules.Record) { out.LastTime = TimeOf(r.Stored) })
	return out, nil
}
