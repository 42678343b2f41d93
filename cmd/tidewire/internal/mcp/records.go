package mcp

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"unicode/utf8"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
)

const (
	// mostRecords is low, because `sub --last` holds twice as many in memory, and the key and headers of each may have
	// 1 MiB.
	mostRecords  = 25
	usualRecords = "10"
	// keptValueBytes is more than newText looks at, so the answer is the same as with the complete value.
	keptValueBytes = 2 * mostTextBytes
)

// readRecords is the tool records. It runs `tidewire sub`, shortens large records, and withholds binary parts.
func readRecords(ctx context.Context, s *server, in arguments) *answer {
	limit := "count"
	if !in.has("from") {
		limit = "last"
		if in.has("until") {
			return &answer{err: badArguments("until needs from")}
		}
	}
	flags := append(in.flags("from", "until", "partition"),
		"--no-follow", flag(limit, cmp.Or(in.text("count"), usualRecords)))
	cut := shortRecords{}
	a := s.run(ctx, line{command: "sub", flags: flags, operands: in["filter"]}, options{lines: true, shorten: cut.shorten})
	a.more = "To see more of a record, ask for it alone, with partition, from and count 1. The command line prints all of it."
	withheld := false
	for _, record := range a.result.(list) {
		if !s.allowBinary && withholdBinary(record.(object)) {
			withheld = true
		}
		cut.restoreSizes(record.(object))
	}
	if p, ok := errors.AsType[*problem.Error](a.err); ok && p.ID == explain.TooFew {
		a.err = nil
	}
	if withheld {
		a.more += " " + moreOfBinary
	}
	return a
}

// shortRecords has the complete sizes of the records that were shortened, by placeOf.
type shortRecords map[string]recordSize

type recordSize struct{ valueBytes, headers int }

func placeOf(stream string, partition, offset any) string {
	return fmt.Sprintf("%s/%v/%v", stream, partition, offset)
}

// shorten drops the parts of a record that no answer shows. It does not split a character, so a text stays a text.
func (all shortRecords) shorten(r client.Record) client.Record {
	if len(r.Value) <= keptValueBytes && r.HeaderCount() <= mostListItems {
		return r
	}
	all[placeOf(r.Stream, r.Partition, r.Offset)] = recordSize{valueBytes: len(r.Value), headers: r.HeaderCount()}
	m := client.Message{Subject: r.Subject, Key: r.Key, Value: r.Value, Time: r.Time()}
	if end := keptValueBytes; len(r.Value) > end {
		for end > keptValueBytes-utf8.UTFMax && !utf8.RuneStart(r.Value[end]) {
			end--
		}
		m.Value = r.Value[:end]
	}
	for name, value := range r.Headers() {
		m.Headers = append(m.Headers, client.Header{Name: name, Value: value})
		if len(m.Headers) == mostListItems {
			break
		}
	}
	short := client.NewRecord(m)
	short.Stream = r.Stream
	short.Partition = r.Partition
	short.Offset = r.Offset
	short.Epoch = r.Epoch
	return short
}

// restoreSizes gives a printed record the sizes that it had before shorten, so that the answer says what it leaves out.
func (all shortRecords) restoreSizes(record object) {
	size, isShort := all[placeOf(record.get("stream").(text).start, record.get("partition"), record.get("offset"))]
	if !isShort {
		return
	}
	for i, m := range record {
		switch {
		case m.name == "headers":
			record[i].value = shortList{m.value.(list), size.headers}
		case m.name != "value" || size.valueBytes <= keptValueBytes:
		case record.get("encoding").(text).start == "base64":
			record[i].value = text{m.value.(text).start, base64.StdEncoding.EncodedLen(size.valueBytes)}
		default:
			record[i].value = text{m.value.(text).start, size.valueBytes}
		}
	}
}
