package httpapi

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// An event id says where reading continues in every partition, so any node can resume from it:
//
//	1~orders:3:a,0,1z:my9x2k00:mx01a7c0~refunds:7:,4
//
// 1 is the version. Each stream follows a ~, with its name, its id, and the next offset of each partition from 0 on.
// Numbers are in base 36. A partition without an offset, like a stream that is not there, is newer than the id: reading
// begins with its first record. Two optional times follow, in Unix ms: the latest valid_time of the stream's positions,
// and their stream_create_time. A position that the node could not check yet keeps its earlier valid_time, after a dot:
// a.my9x1000. A dot alone repeats the last such time.
const idVersion = "1"

// maxIDBytes keeps Last-Event-ID below what proxies and package web take in a header.
const maxIDBytes = 8000

var errLongID = &wire.Error{
	Code: wire.CodeTooLarge,
	Message: fmt.Sprintf(
		"the positions in all partitions that the filter matches need more than the %d bytes of an event id: follow fewer streams, or read ranges",
		maxIDBytes),
}

// positions are ordered by stream id and partition.
type positions []*logv1.Position

func comparePositions(a, b *logv1.Position) int {
	return cmp.Or(cmp.Compare(a.StreamId, b.StreamId), cmp.Compare(a.Partition, b.Partition))
}

// advance moves the position of a record's partition past that record, and returns the position.
func (ps *positions) advance(r *logv1.Record) *logv1.Position {
	p := &logv1.Position{Stream: r.Stream, StreamId: r.StreamId, Partition: r.Partition, Offset: r.Offset + 1}
	if i, found := slices.BinarySearchFunc(*ps, p, comparePositions); found {
		p.ValidTime = (*ps)[i].ValidTime
		p.StreamCreateTime = (*ps)[i].StreamCreateTime
		(*ps)[i] = p
	} else {
		*ps = slices.Insert(*ps, i, p)
	}
	return p
}

// streams yields the positions of each stream, and their latest valid_time.
func (ps positions) streams(yield func(positions, *timestamppb.Timestamp) bool) {
	for len(ps) > 0 {
		n := 1
		latest := ps[0].ValidTime
		for ; n < len(ps) && ps[n].StreamId == ps[0].StreamId; n++ {
			if millis(ps[n].ValidTime) > millis(latest) {
				latest = ps[n].ValidTime
			}
		}
		if !yield(ps[:n], latest) {
			return
		}
		ps = ps[n:]
	}
}

// align gives the positions of each stream their latest time, which keeps the id short. The times in keep stay.
func (ps positions) align(keep map[int64]bool) {
	for stream, latest := range ps.streams {
		for _, p := range stream {
			if p.ValidTime != latest && !keep[millis(p.ValidTime)] {
				p.ValidTime = latest
			}
		}
	}
}

// millis returns a time in Unix milliseconds; 0 for nil.
func millis(t *timestamppb.Timestamp) int64 { return t.AsTime().UnixMilli() }

// parseTime parses Unix milliseconds in base 36. parseID detects invalid text afterwards.
func parseTime(text string) *timestamppb.Timestamp {
	ms, _ := strconv.ParseUint(text, 36, 63)
	return timestamppb.New(time.UnixMilli(int64(ms)))
}

// appendID appends the event id for the positions.
func (ps positions) appendID(dst []byte) []byte {
	dst = append(dst, idVersion...)
	var lastUnchecked int64
	for stream, latest := range ps.streams {
		dst = append(dst, '~')
		dst = append(dst, stream[0].Stream...)
		dst = append(dst, ':')
		dst = strconv.AppendUint(dst, stream[0].StreamId, 36)
		dst = append(dst, ':')
		partition := uint32(0)
		valid := millis(latest)
		for _, p := range stream {
			for ; partition < p.Partition; partition++ {
				dst = append(dst, ',')
			}
			dst = strconv.AppendUint(dst, p.Offset, 36)
			if own := millis(p.ValidTime); own > 0 && own < valid {
				dst = append(dst, '.')
				if own != lastUnchecked {
					dst = strconv.AppendInt(dst, own, 36)
					lastUnchecked = own
				}
			}
		}
		if valid > 0 {
			dst = strconv.AppendInt(append(dst, ':'), valid, 36)
			if created := millis(stream[0].StreamCreateTime); created > 0 {
				dst = strconv.AppendInt(append(dst, ':'), created, 36)
			}
		}
	}
	return dst
}

var errBadID = malformed(
	"the last event id is not one that a node has sent: give it unchanged, or leave it out and say from where to read")

// parseID returns the positions in an event id. It accepts only what appendID writes.
func parseID(id string) (ps positions, err error) {
	if len(id) > maxIDBytes {
		return nil, errBadID
	}
	var lastUnchecked *timestamppb.Timestamp
	for _, stream := range strings.Split(id, "~")[1:] {
		fields := strings.Split(stream, ":")
		// The name may be empty: that of a stream that was deleted at once is not known.
		badName := fields[0] != "" && wire.ValidStreamName(fields[0]) != nil
		if len(fields) < 3 || badName {
			return nil, errBadID
		}
		streamID, _ := strconv.ParseUint(fields[1], 36, 64) // the comparison at the end catches invalid numbers
		outOfOrder := len(ps) > 0 && streamID <= ps[len(ps)-1].StreamId
		if streamID == 0 || outOfOrder {
			return nil, errBadID
		}
		var valid, created *timestamppb.Timestamp
		if len(fields) > 3 {
			valid = parseTime(fields[3])
		}
		if len(fields) > 4 {
			created = parseTime(fields[4])
		}
		for partition, text := range strings.Split(fields[2], ",") {
			text, own, unchecked := strings.Cut(text, ".")
			p := &logv1.Position{
				Stream:           fields[0],
				StreamId:         streamID,
				Partition:        uint32(partition),
				ValidTime:        valid,
				StreamCreateTime: created,
			}
			if own != "" {
				lastUnchecked = parseTime(own)
			}
			if unchecked {
				p.ValidTime = lastUnchecked
			}
			p.Offset, err = strconv.ParseUint(text, 36, 64)
			if err == nil {
				ps = append(ps, p)
			}
		}
	}
	if string(ps.appendID(nil)) != id {
		return nil, errBadID
	}
	return ps, nil
}
