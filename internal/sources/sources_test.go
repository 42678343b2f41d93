package sources

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/proto/wire"
)

var workers = Ref{Consumer: "workers", Stream: "jobs", Partition: 2, Generation: 7}

func importNamed(id any) Ref { return Ref{Import: wire.IDOf(fmt.Sprint(id))} }

// partition is a Table with the end of its log.
type partition struct {
	Table
	t   testing.TB
	end uint64
}

// store stores a record for each sequence. Its tag is 1.
func (p *partition) store(ref Ref, sequences ...uint64) {
	m := Marks{Sources: []Ref{ref}}
	for i, sequence := range sequences {
		m.Records = append(m.Records, Mark{Record: uint32(i), Sequence: sequence, Tag: 1})
	}
	decoded, err := DecodeMarks(m.Append(nil), uint32(len(sequences)))
	if err != nil {
		p.t.Fatal(err)
	}
	p.Store(&decoded, p.end)
	p.end += uint64(len(sequences))
}

func (p *partition) apply(commands ...[]byte) {
	if err := p.Apply(slices.Concat(commands...)); err != nil {
		p.t.Fatal(err)
	}
}

func (p *partition) release(generation uint64, ended ...offsets.Range) {
	p.apply(p.Release(workers.Key, Progress{Generation: generation, Ended: ended}, p.end)...)
}

// want checks the verdicts on the sequences from 0 on.
func (p *partition) want(ref Ref, tag uint64, verdicts ...Verdict) {
	p.t.Helper()
	for sequence, want := range verdicts {
		if got, _ := p.Check(&ref, uint64(sequence), tag); got != want {
			p.t.Errorf("sequence %d with tag %d has the verdict %d, want %d", sequence, tag, got, want)
		}
	}
}

func span(start, end uint64) offsets.Range { return offsets.Range{Start: start, End: end} }

func TestPinsOfConsumer(t *testing.T) {
	p := &partition{t: t, end: 100}
	p.store(workers, 3, 0, 1)
	p.want(workers, 1, Stored, Stored, New, Stored, New)
	p.want(workers, 2, New, New)
	if _, offset := p.Check(&workers, 0, 1); offset != 101 {
		t.Errorf("the result is at offset %d", offset)
	}
	p.release(7, span(0, 1), span(3, 9))
	p.want(workers, 1, Unknown, Stored, Unknown, Unknown, New)
	if commands := p.Release(workers.Key, Progress{Generation: 7, Ended: offsets.Of(0, 3)}, p.end); commands != nil {
		t.Errorf("the same progress causes the commands %x", commands)
	}
}

// A redrive or a seek may deliver a record again between the query and the release.
func TestReleaseKeepsNewerPins(t *testing.T) {
	p := &partition{t: t}
	p.store(workers, 0)
	release := p.Release(workers.Key, Progress{Generation: 7, Ended: offsets.Set{span(0, 5)}}, p.end)
	forget := p.Release(workers.Key, Progress{}, p.end)
	moved := Ref{Key: workers.Key, Generation: 8}
	p.store(workers, 1)
	p.store(moved, 2)
	p.apply(slices.Concat(release, forget)...)
	p.want(workers, 1, Unknown, Stored, Moved)
	p.want(moved, 1, Unknown, Moved, Stored)
}

func TestSeekAndRemoval(t *testing.T) {
	p := &partition{t: t}
	p.store(workers, 0, 1)
	p.want(Ref{Key: workers.Key, Generation: 8}, 1, Moved, Moved, New)
	p.release(8)
	p.want(workers, 1, Unknown, Unknown, New)
	if p.consumers.pins != 0 {
		t.Errorf("%d pins are left", p.consumers.pins)
	}
	p.release(0)
	if !p.Empty() {
		t.Error("the source has outlasted its consumer")
	}
}

func TestStuckJobKeepsStateLevel(t *testing.T) {
	p := &partition{t: t}
	p.store(workers, 0)
	sequences := make([]uint64, 1000)
	for range 100 {
		for i := range sequences {
			sequences[i] = p.end + uint64(i)
		}
		p.store(workers, sequences...)
		p.release(7, span(1, p.end))
	}
	p.want(workers, 1, Stored, Unknown)
	if size := len(p.Append(nil)); size > 50 {
		t.Errorf("the table has %d bytes", size)
	}
}

func TestReleaseOfManyRanges(t *testing.T) {
	p := &partition{t: t}
	var sequences []uint64
	var ended offsets.Set
	for i := range uint64(2*maxReleased + 1) {
		sequences = append(sequences, i<<40, i<<40+1)
		ended.Append(span(i<<40, i<<40+1))
	}
	p.store(workers, sequences...)
	commands := p.Release(workers.Key, Progress{Generation: 7, Ended: ended}, p.end)
	p.apply(commands...)
	if len(commands) != 3 || p.consumers.pins != len(ended) {
		t.Errorf("%d commands leave %d pins", len(commands), p.consumers.pins)
	}
	again, rest, err := Decode(p.Append(nil))
	if err != nil || len(rest) > 0 || !reflect.DeepEqual(again.Save(), p.Save()) {
		t.Errorf("the table differs after a snapshot: %v", err)
	}
}

func TestImport(t *testing.T) {
	p := &partition{t: t}
	lines := importNamed("lines")
	p.store(lines, 0, 1, 3) // line 2 is refused
	p.apply(Finish(lines.Key, 2, []byte("two"), 0), Finish(lines.Key, 1, []byte("one"), 0))
	p.want(lines, 1, Finished, Finished, New, Stored, New)
	p.want(lines, 2, Finished, Finished, New, Conflict, New)
	p.want(importNamed("other"), 1, New, New)
	want := wire.Imported{Finished: 2, Digest: []byte("two"), Records: []wire.ImportedRecord{{Sequence: 3, Tag: 1}}}
	if got := p.Imported(lines.Key, 0); !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

// A script uses a new id each second.
func TestFinishedImportsAreForgottenFirst(t *testing.T) {
	p := &partition{t: t}
	large, unfinished := importNamed("large"), importNamed("unfinished")
	p.apply(Finish(large.Key, 1_000_000, nil, 0))
	p.store(unfinished, 0)
	for i := range 3 * MaxImports {
		p.store(importNamed(i), 0, 1)
		p.apply(Finish(importNamed(i).Key, 2, nil, 0))
		if n := len(p.imports.byKey); n > MaxImports || p.Limit(importNamed(i+1).Key) != 0 {
			t.Fatalf("%d imports are too many", n)
		}
	}
	p.want(large, 1, Finished)
	p.want(unfinished, 1, Stored)
	p.want(importNamed(0), 1, New)
	p.want(importNamed(5*MaxImports/2), 1, Finished)
}

func TestLimits(t *testing.T) {
	p := &partition{t: t}
	sequences := make([]uint64, MaxUnfinished)
	for i := range sequences {
		sequences[i] = uint64(i)
	}
	for id := range 3 {
		p.store(importNamed(id), sequences...)
	}
	p.want(importNamed(0), 1, New)
	p.want(importNamed(2), 1, Stored)
	if p.imports.pins > MaxPins || p.Limit(importNamed(2).Key) != MaxUnfinished || p.Limit(workers.Key) != 0 {
		t.Errorf("imports have %d pins, or the wrong source is at its limit", p.imports.pins)
	}
}

func TestRestore(t *testing.T) {
	p := &partition{t: t}
	early, late := importNamed("early"), importNamed("late")
	p.store(early, 0)
	p.store(workers, 0, 1)
	p.store(late, 0)
	p.apply(Finish(early.Key, 1, nil, 0), Finish(late.Key, 1, nil, 0))

	restored := &partition{t: t, end: 2}
	for _, s := range p.Save() {
		restored.apply(Restore(s, restored.end, 1000))
	}
	restored.release(99)
	restored.want(Ref{Key: workers.Key, Generation: 99}, 1, Stored, New)
	restored.want(early, 1, Finished)
	restored.want(late, 1, New)
}

// The records of an import have no pins if their ids have made them duplicates.
func TestRestoreOfImportWithoutPins(t *testing.T) {
	p := &partition{t: t, end: 10}
	lines := importNamed("lines")
	p.apply(Finish(lines.Key, 10, nil, p.end))
	for end, want := range map[uint64]Verdict{9: New, 10: Finished} {
		restored := &partition{t: t, end: end}
		restored.apply(Restore(p.Save()[0], end, 1000))
		restored.want(lines, 1, want)
	}
}

func sample(t testing.TB) *partition {
	p := &partition{t: t, end: 40}
	p.store(workers, 5, 300)
	p.apply(Finish(importNamed("a").Key, 9, []byte("sum"), 0))
	return p
}

func TestGoldenBytes(t *testing.T) {
	p := sample(t)
	const key = "0107776f726b657273046a6f627302"
	for want, got := range map[string][]byte{
		"02" + key + "0000282a00" + "02" + "05" + "0100000000000000" + "0728" + "a702" + "0100000000000000" + "0729" +
			"02ca978112ca1bbdcafac231b39a23dc4d" + "09" + "0373756d" + "00000000": p.Append(nil),
		"01" + key + "2a0700" + "010006": p.Release(workers.Key, Progress{Generation: 7, Ended: offsets.Set{span(0, 6)}}, 42)[0],
		"02" + key + "2a":                p.Release(workers.Key, Progress{}, 42)[0],
		"03" + key + "09017805":          Finish(workers.Key, 9, []byte("x"), 5),
		"01" + key + "07" + "01" + "030005" + "0100000000000000": (&Marks{
			Sources: []Ref{workers}, Records: []Mark{{Record: 3, Sequence: 5, Tag: 1}}}).Append(nil),
	} {
		if hex.EncodeToString(got) != want {
			t.Errorf("got %x, want %s", got, want)
		}
	}
}

// No bytes make a decoder panic, or leave a table that its own snapshot does not restore.
func FuzzDecoders(f *testing.F) {
	p := sample(f)
	f.Add(p.Append(nil))
	f.Add(p.Save()[0].Append(nil))
	f.Add(Restore(p.Save()[0], 41, 1000))
	f.Add(Finish(importNamed("a").Key, 10, nil, 0))
	f.Add(p.Release(workers.Key, Progress{Generation: 8, Ended: offsets.Of(5)}, 42)[0])
	f.Add((&Marks{Sources: []Ref{workers}, Records: []Mark{{Record: 3, Sequence: 5}}}).Append(nil))
	f.Fuzz(func(t *testing.T, b []byte) {
		p := sample(t)
		_, _, tableErr := Decode(b)
		saved, savedErr := DecodeSaved(b)
		if savedErr == nil {
			p.apply(Restore(saved, 50, 1000))
		}
		marks, marksErr := DecodeMarks(b, 10)
		if marksErr == nil {
			p.Store(&marks, p.end)
		}
		for _, err := range []error{tableErr, savedErr, marksErr, p.Apply(b)} {
			if err != nil && !errors.Is(err, ErrFormat) {
				t.Fatalf("untyped error %v", err)
			}
		}
		snapshot := p.Append(nil)
		if again, _, err := Decode(snapshot); err != nil || !bytes.Equal(again.Append(nil), snapshot) {
			t.Fatalf("the snapshot %x does not restore the table: %v", snapshot, err)
		}
	})
}
