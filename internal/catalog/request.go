package catalog

import (
	"fmt"
	"time"
)

// Limits of the remembered requests: their number, their age, and their size in memory.
const (
	maxRequests      = 1024
	requestWindow    = time.Hour
	maxRequestsBytes = 4 << 20
	MaxRequestID     = 64 // bytes
)

// request is a change that was made under an id of the caller, and its result.
type request struct {
	ID     string  `json:"id"`
	Digest string  `json:"digest"` // of the whole request, to detect an id that is used for two different requests
	At     int64   `json:"at,omitempty"`
	Stream *Stream `json:"stream,omitempty"`

	Erased *erased `json:"erased,omitempty"` // instead of Stream
}

// reusedError says that a request id belongs to another request. It does not describe that request: all callers share
// the ids, and this caller may not have access to it.
type reusedError struct{ id string }

func (e *reusedError) Error() string {
	return fmt.Sprintf("request id %q was already used for another request: use a new id", e.id)
}
func (e *reusedError) Unwrap() error { return ErrRequestReused }

// bytes estimates the size of the request in memory and in a snapshot.
func (r *request) bytes() (n int) {
	const fixedBytes, partitionBytes, filterBytes = 300, 40, 16
	n = fixedBytes + len(r.ID)
	if r.Erased != nil {
		return n + partitionBytes*len(r.Erased.Ends)
	}
	n += partitionBytes * len(r.Stream.Partitions)
	for _, f := range r.Stream.AllSubjects() {
		n += len(f) + filterBytes
	}
	return n
}

// replay returns request r with its result, or nil if the catalog does not remember it at time now (Unix ms).
func (s *State) replay(r *request, now int64) (first *request, err error) {
	if r == nil {
		return nil, nil
	}
	for _, old := range s.Requests {
		switch {
		case old.ID != r.ID || now-old.At > requestWindow.Milliseconds(): // another request, or one that has expired
		case old.Digest != r.Digest:
			return nil, &reusedError{id: r.ID}
		default:
			return old, nil
		}
	}
	return nil, nil
}

// remember adds the command's request to a state that is not published yet. It drops old requests above the limits.
func (s *State) remember(cmd *command, st *Stream) {
	if cmd.Request == nil {
		return
	}
	kept := []*request{{
		ID:     cmd.Request.ID,
		Digest: cmd.Request.Digest,
		At:     cmd.Now,
		Stream: st,
		Erased: cmd.Request.Erased,
	}}
	bytes := kept[0].bytes()
	for i := len(s.Requests) - 1; i >= 0; i-- { // newest first
		old := s.Requests[i]
		bytes += old.bytes()
		if len(kept) == maxRequests || bytes > maxRequestsBytes {
			break
		}
		// An older request with the same id has expired, or replay would have answered with it.
		if old.ID != cmd.Request.ID && cmd.Now-old.At <= requestWindow.Milliseconds() {
			kept = append(kept, old)
		}
	}
	// State.Requests has the oldest first.
	for i, j := 0, len(kept)-1; i < j; i, j = i+1, j-1 {
		kept[i], kept[j] = kept[j], kept[i]
	}
	s.Requests = kept
}
