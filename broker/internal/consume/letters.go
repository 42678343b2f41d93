package consume

import (
	"bytes"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/replica"
	"github.com/tidewire/tidewire/broker/internal/replica/streamrules"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/consumers"
	"github.com/tidewire/tidewire/proto/wire"
)

// A dead letter is a copy of a record with extra headers that say where it comes from. This file encodes dead letters,
// and decodes them for a redrive.

// letterHeaders are the headers that a dead letter does not take from its record: those that it gets anew, and the
// rollup header, for which the client that chose the dead-letter subject may lack the permission.
var letterHeaders = map[string]bool{
	"Tidewire-Subject":       true,
	"Tidewire-Stream":        true,
	"Tidewire-Partition":     true,
	"Tidewire-Offset":        true,
	"Tidewire-Consumer":      true,
	"Tidewire-Deliveries":    true,
	"Tidewire-Reason":        true,
	partHeader:               true,
	wire.PartKeyHeader:       true,
	streamrules.RollupHeader: true,
}

// A record may be too large for one batch together with these headers. Its dead letter then has two parts, each with
// all these headers and half of the value. If the record's key and its own headers are too large even for that, the
// record is packed: it is encoded as a batch, and each part has half of those bytes.
//
// The dead letter of a large record is a large batch. It has parts, which are packed, only if the key and all headers
// exceed wire.MaxBatch.
const (
	partHeader  = "Tidewire-Part"
	firstPart   = "1/2"
	firstPacked = "1/2 batch"
	secondPart  = "2/2"
)

// textHeader returns a header of a record.
func textHeader(name, value string) wire.Header {
	return wire.Header{Name: []byte(name), Value: []byte(value)}
}

// originHeaders returns the headers that say where a dead letter comes from, and why.
func originHeaders(rec *wire.Record, stream string, partition uint32, consumer string, d consumers.Dead) []wire.Header {
	number := func(name string, n uint64) wire.Header { return textHeader(name, strconv.FormatUint(n, 10)) }
	return []wire.Header{
		textHeader("Tidewire-Subject", string(rec.Subject)),
		textHeader("Tidewire-Stream", stream),
		number("Tidewire-Partition", uint64(partition)),
		number("Tidewire-Offset", d.Offset),
		textHeader("Tidewire-Consumer", consumer),
		number("Tidewire-Deliveries", uint64(d.Deliveries)),
		textHeader("Tidewire-Reason", d.Reason),
	}
}

// letterBatches returns the dead letter of a record: one batch, or two for its parts. to is the stream that gets them,
// if there is one.
func letterBatches(subject string, rec *wire.Record, origin []wire.Header, to *catalog.Stream) ([][]byte, error) {
	var own []wire.Header
	for h := range rec.Headers {
		// A record has letterHeaders if it was a dead letter before, and was published again. Its TTL and its delay do
		// not apply to the dead letter.
		if name := string(h.Name); !letterHeaders[name] && name != wire.TTLHeader && name != wire.DelayHeader {
			own = append(own, h)
		}
	}
	large := wire.SizeOf(string(rec.Subject), rec.Key, rec.Value, slices.Collect(rec.Headers)).Batch > wire.MaxBatch
	whole, err := batchOf(large, subject, rec.Key, rec.Value, slices.Concat(own, origin), rec.Time)
	if _, split := errors.AsType[*wire.TooLargeError](err); !split {
		return [][]byte{whole}, err
	}
	// Both parts have the record's key, so that an erasure of that key finds them. They get keys of their own if the
	// record's key takes too much room, or if the stream would keep only the newer part. In the second case, an erasure
	// finds the record's key in a header.
	longKey := len(rec.Key) > wire.MaxBatch/4
	compacts := to != nil && to.KeepLatest != 0
	ownKeys := longKey || compacts
	part := func(which string, value []byte, own []wire.Header) ([]byte, error) {
		key := rec.Key
		headers := slices.Concat(own, origin, []wire.Header{textHeader(partHeader, which)})
		if ownKeys && which != firstPart {
			key = []byte(letterPlace(origin) + " " + which)
			if !longKey {
				headers = append(headers, wire.Header{Name: []byte(wire.PartKeyHeader), Value: rec.Key})
			}
		}
		return batchOf(large, subject, key, value, headers, rec.Time)
	}
	var first []byte
	value := rec.Value
	if !large {
		first, err = part(firstPart, value[:len(value)/2], own)
	}
	if err != nil {
		value, err = batchOf(large, string(rec.Subject), rec.Key, rec.Value, own, rec.Time)
		if err == nil {
			first, err = part(firstPacked, value[:len(value)/2], nil)
		}
	}
	if err != nil {
		return nil, err
	}
	second, err := part(secondPart, value[len(value)/2:], nil)
	return [][]byte{first, second}, err
}

// letterPlace returns a text that says where a dead letter with these headers comes from.
func letterPlace(headers []wire.Header) string {
	var place []string
	for _, h := range headers {
		switch string(h.Name) {
		case "Tidewire-Stream", "Tidewire-Partition", "Tidewire-Offset", "Tidewire-Consumer":
			place = append(place, string(h.Value))
		}
	}
	return strings.Join(place, "/")
}

// originalBatch returns a batch with the original record of a dead letter. part is the value of the letter's
// partHeader. Error: *wire.TooLargeError for parts that no queue has made.
func originalBatch(part, subject string, key, value []byte, headers []wire.Header, time int64) ([]byte, error) {
	return batchOf(part == "" || part == firstPacked, subject, key, value, headers, time)
}

// batchOf returns an uncompressed batch of one record. large allows it to exceed wire.MaxBatch.
func batchOf(large bool, subject string, key, value []byte, headers []wire.Header, time int64) ([]byte, error) {
	var b wire.Builder
	b.Reset(nil, wire.MaxBatch)
	if large {
		b.AllowLarge()
	}
	if err := b.Append(subject, key, value, headers, time); err != nil {
		return nil, err
	}
	return b.Finish(0, false), nil
}

// letter is a dead letter that a redrive or a search has read.
type letter struct {
	api.FailedJob        // as its headers describe it
	stored        int64  // Unix ms
	digest        []byte // of its record; see digestOf
	batch         []byte // has the record as it was; only if the redrive may publish it
	wanted        bool   // the redrive selects it, and it is valid
	reopens       bool   // its queue has the record; see reopenOriginals
}

// letterOf returns the letter in the record at an offset; nil if it is not one of this queue, or only a second part.
func letterOf(p *replica.Partition, offset uint64, rec *wire.Record, r *api.Redrive) (*letter, error) {
	l := &letter{State: api.JobDeadLetter, LetterOffset: offset}
	consumer := ""
	part := ""
	var headers []wire.Header
	for h := range rec.Headers {
		// A number that is not valid names no record with the letter's digest.
		number := func(bits int) uint64 {
			n, _ := strconv.ParseUint(string(h.Value), 10, bits)
			return n
		}
		switch name := string(h.Name); {
		case name == "Tidewire-Subject":
			l.Subject = string(h.Value)
		case name == "Tidewire-Reason":
			l.Reason = string(h.Value[:min(len(h.Value), wire.MaxReason)])
		case name == "Tidewire-Stream":
			l.Stream = string(h.Value[:min(len(h.Value), wire.MaxSubject)])
		case name == "Tidewire-Partition":
			l.Partition = uint32(number(32))
		case name == "Tidewire-Offset":
			l.Offset = number(63)
		case name == "Tidewire-Deliveries":
			l.Deliveries = uint32(number(32))
		case name == "Tidewire-Consumer":
			consumer = string(h.Value)
		case name == partHeader:
			part = string(h.Value)
		case !letterHeaders[name]:
			headers = append(headers, h)
		}
	}
	if consumer != r.Consumer || part == secondPart {
		return nil, nil
	}
	// Anybody who may publish dead letters can name any subject in them. So only subjects that the queue gets count.
	ofQueue := wire.ValidSubject(l.Subject) == nil &&
		slices.ContainsFunc(r.Filters, func(f string) bool { return wire.Match(f, l.Subject) })
	if !ofQueue || !r.MaySelect(&l.FailedJob) {
		return l, nil
	}
	key := rec.Key
	value := rec.Value
	if part != "" {
		rest, err := secondHalf(p, offset, rec)
		if rest == nil {
			return l, err
		}
		value = slices.Concat(value, rest)
	}
	if part == firstPacked {
		packed := replica.FirstRecord(value)
		if packed == nil {
			return l, nil
		}
		key = packed.Key
		value = packed.Value
		headers = slices.Collect(packed.Headers)
	}
	l.Key = slices.Clone(key)
	l.wanted = r.Selects(&l.FailedJob)
	if l.wanted && len(r.Origins) > 0 {
		l.digest = digestOf([]byte(l.Subject), key, value, rec.Time)
	}
	mayPublish := !r.Check && !r.Discard && !r.SparesOrphans
	if l.wanted && (mayPublish || part != "") {
		var err error
		l.batch, err = originalBatch(part, l.Subject, key, value, headers, rec.Time)
		l.wanted = err == nil // no queue has made parts that are too large together
	}
	return l, nil
}

// secondHalf returns the value of the second part of the dead letter at an offset; nil if it has none yet.
func secondHalf(p *replica.Partition, offset uint64, first *wire.Record) (value []byte, err error) {
	place := letterPlace(slices.Collect(first.Headers))
	reader := p.Reader(offset + 1)
	defer reader.Close()
	for high := p.High(); value == nil && reader.Position() < high; {
		from := reader.Position()
		chunk, err := reader.Next(high, redriveBytes)
		if gap := replica.AsReadError(err); gap.Final() && gap.End > from { // redrive reports a loss when it comes to it
			reader.Seek(gap.End)
			continue
		}
		if err != nil || reader.Position() == from {
			return nil, err
		}
		err = chunk.Records(func(rec *replica.Record) {
			headers := slices.Collect(rec.Headers)
			second := slices.ContainsFunc(headers, func(h wire.Header) bool {
				return string(h.Name) == partHeader && string(h.Value) == secondPart
			})
			sameLetter := bytes.Equal(rec.Subject, first.Subject) && letterPlace(headers) == place
			if value == nil && second && sameLetter {
				value = append([]byte{}, rec.Value...)
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return value, nil
}
