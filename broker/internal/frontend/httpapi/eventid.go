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
//	1~orders:3:a,0,1z:my9x2k00~refunds:7:,4
//
// 1 is the version. Each stream follows a ~, with its name, its id, and the next offset of each partition from 0 on. Numbers are in base 36. A
// partition without an offset, like a stream that is not there, is newer than the id: reading begins with its first record.
// The optional last field is the latest valid_time of the stream's positions, in Unix ms.
const idVersion = "1"

// mostIDBytes keeps Last-Event-ID below what proxies and package web take in a header.
const mostIDBytes = 8000

var errLongID = &wire.Error{Code: wire.CodeTooLarge, Message: fmt.Sprintf(
	"the positions in all partitions that the filter matches need more than the %d bytes of an event id: follow fewer streams, or read ranges", mostIDBytes)}

// positions are ordered by stream id and partition.
type positions []*logv1.Position

func comparePositions(a, b *logv1.Position) int {
	return cmp.Or(cmp.Compare(a.StreamId, b.StreamId), cmp.Compare(a.Partition, b.Partition))
}

// pass moves the position of a record's partition after that record, and returns it.
func (ps *positions) pass(r *logv1.Record) *logv1.Position {
	p := &logv1.Position{Stream: r.Stream, StreamId: r.StreamId, Partition: r.Partition, Offset: r.Offset + 1}
	if i, found := slices.BinarySearchFunc(*ps, p, comparePositions); found {
		p.ValidTime = (*ps)[i].ValidTime
		(*ps)[i] = p
	} else {
		*ps = slices.Insert(*ps, i, p)
	}
	return p
}

func (ps positions) appendID(dst []byte) []byte {
	dst = append(dst, idVersion...)
	var partition uint32
	var valid int64
	for i, p := range ps {
		if i == 0 || p.StreamId != ps[i-1].StreamId {
			dst = append(append(append(dst, '~'), p.Stream...), ':')
			dst, partition, valid = append(strconv.AppendUint(dst, p.StreamId, 36), ':'), 0, 0
		}
		for ; partition < p.Partition; partition++ {
			dst = append(dst, ',')
		}
		dst = strconv.AppendUint(dst, p.Offset, 36)
		valid = max(valid, p.ValidTime.AsTime().UnixMilli())
		if last := i+1 == len(ps) || ps[i+1].StreamId != p.StreamId; last && valid > 0 {
			dst = strconv.AppendInt(append(dst, ':'), valid, 36)
		}
	}
	return dst
}

var errBadID = malformed("the last event id is not one that a node has sent: give it unchanged, or leave it out and say from where to read")

// parseID accepts only what appendID writes.
func parseID(id string) (ps positions, err error) {
	if len(id) > mostIDBytes {
		return nil, errBadID
	}
	for _, stream := range strings.Split(id, "~")[1:] {
		fields := strings.Split(stream, ":")
		if len(fields) < 3 || fields[0] != "" && wire.ValidStreamName(fields[0]) != nil { // the name of a stream that was deleted at once is not known
			return nil, errBadID
		}
		number, _ := strconv.ParseUint(fields[1], 36, 64) // the comparison below finds what is no number
		if number == 0 || len(ps) > 0 && number <= ps[len(ps)-1].StreamId {
			return nil, errBadID
		}
		var valid *timestamppb.Timestamp
		if len(fields) > 3 {
			ms, _ := strconv.ParseUint(fields[3], 36, 63)
			valid = timestamppb.New(time.UnixMilli(int64(ms)))
		}
		for partition, text := range strings.Split(fields[2], ",") {
			if offset, err := strconv.ParseUint(text, 36, 64); err == nil {
				ps = append(ps, &logv1.Position{Stream: fields[0], StreamId: number, Partition: uint32(partition), Offset: offset, ValidTime: valid})
			}
		}
	}
	if string(ps.appendID(nil)) != id {
		return nil, errBadID
	}
	return ps, nil
}
