package entryfmt

import (
	"bytes"
	"errors"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft/internal/rpc"
	"github.com/tidewire/tidewire/storage"
)

// sealed returns a data entry with one batch for each of the counts, all of one producer.
func sealed(term storage.Term, number, follows uint64, counts ...uint32) []byte {
	b := make([]byte, HeaderBytes)
	h := Header{Kind: KindData, Term: term, Number: number, Follows: follows, Batches: uint32(len(counts)), Time: int64(number)}
	for _, c := range counts {
		b = append(b, bytes.Repeat([]byte{byte(len(b))}, 24)...)
		h.Records += c
	}
	h.Region = uint32(len(b) - HeaderBytes)
	sequence := number * 1000
	for _, c := range counts {
		b = AppendDescriptor(b, Descriptor{Producer: 9, Epoch: 2, Sequence: sequence, Count: c})
		sequence += uint64(c)
	}
	h.Put(b)
	return b
}

// withIDs returns the data entry b with ids.
func withIDs(b []byte, ids ...ID) []byte {
	b = bytes.Clone(b)
	b[0], b[1] = KindIDs.version(), byte(KindIDs)
	for _, id := range ids {
		b = AppendID(b, id)
	}
	return b
}

func TestEntryTellsItsBatches(t *testing.T) {
	payload := sealed(3, 5, 4, 2, 7)
	h, err := Parse(payload)
	must(t, err)
	if h.Term != 3 || h.Number != 5 || h.Follows != 4 || h.Batches != 2 || h.Records != 9 || h.Region != 48 || h.Time != 5 {
		t.Fatalf("header %+v", h)
	}
	e := storage.Entry{Index: 8, Term: 3, Base: 100, Records: 9, Payload: payload}
	if got := Batches(e); !bytes.Equal(got, slices.Concat(bytes.Repeat([]byte{46}, 24), bytes.Repeat([]byte{70}, 24))) || cap(got) != len(got) {
		t.Fatalf("batches %x", got)
	}
	seq, err := Descriptors(e)
	must(t, err)
	got := slices.Collect(seq)
	want := []Descriptor{
		{Producer: 9, Epoch: 2, Sequence: 5000, Count: 2, Offset: 100},
		{Producer: 9, Epoch: 2, Sequence: 5002, Count: 7, Offset: 102},
	}
	if !slices.Equal(got, want) {
		t.Fatalf("descriptors %+v, want %+v", got, want)
	}
	// Void entries and control entries have no batches.
	e.Records = 0
	if Batches(e) != nil {
		t.Fatal("a void entry has batches")
	}
	if seq, err := Descriptors(e); err != nil || len(slices.Collect(seq)) != 0 {
		t.Fatal("a void entry has descriptors")
	}
}

func TestEntryRefusesWhatItCannotRead(t *testing.T) {
	good := sealed(3, 5, 4, 2, 7)
	change := func(at int, to byte) []byte {
		b := bytes.Clone(good)
		b[at] = to
		return b
	}
	for name, b := range map[string][]byte{
		"empty":                {},
		"short":                good[:HeaderBytes-1],
		"cut":                  good[:len(good)-1],
		"longer":               append(bytes.Clone(good), 0),
		"version 0":            change(0, 0),
		"version 2":            change(0, 2),
		"kind 0":               change(1, 0),
		"kind 3":               change(1, 3),
		"term 0":               change(2, 0),
		"number 0":             change(10, 0),
		"follows itself":       change(18, 5),
		"no batches":           change(26, 0),
		"other records":        change(30, 8),
		"region too large":     change(45, 0xff),
		"a batch without rows": change(len(good)-4, 0),
		"long log start":       append(EncodeLogStart(7), 0),
	} {
		if _, err := Parse(b); !errors.Is(err, rpc.ErrFormat) {
			t.Errorf("%s: %v", name, err)
		}
	}
	a, b := ID{1, wire.IDOf("a")}, ID{8, wire.IDOf("b")}
	for name, entry := range map[string][]byte{
		"no ids":              withIDs(good),
		"half an id":          withIDs(good, a, b)[:len(good)+30],
		"ids in wrong order":  withIDs(good, b, a),
		"one id twice":        withIDs(good, a, a),
		"an id after the end": withIDs(good, ID{9, a.Id}),
		"ids in version 1":    append([]byte{1}, withIDs(good, a)[1:]...),
	} {
		if _, err := Parse(entry); !errors.Is(err, rpc.ErrFormat) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if h, err := Parse(withIDs(good, a, b)); err != nil || h.Kind != KindIDs || h.Records != 9 {
		t.Fatalf("with ids: %+v, %v", h, err)
	}
	h, err := Parse(EncodeLogStart(77))
	if err != nil || h.Kind != KindLogStart || LogStart(EncodeLogStart(77)) != 77 {
		t.Fatalf("log start: %+v, %v", h, err)
	}
}

// withMarks turns an entry with ids into one with sources.
func withMarks(entry []byte, window int64, marks string) []byte {
	entry[0] = KindSources.version()
	entry[1] = byte(KindSources)
	return AppendMarks(entry, window, func(b []byte) []byte { return append(b, marks...) })
}

func TestEntryWithSources(t *testing.T) {
	id := ID{1, wire.IDOf("a")}
	b := withMarks(withIDs(sealed(3, 5, 4, 2, 7), id), 9, "marks")
	if want := "marks\x05\x00\x00\x00\x09\x00\x00\x00\x00\x00\x00\x00"; b[0] != 6 || !bytes.HasSuffix(b, []byte(want)) {
		t.Errorf("the entry is %x", b)
	}
	h, err := Parse(b)
	if err != nil || !bytes.Equal(IDs(b, h), AppendID(nil, id)) || string(Marks(b)) != "marks" || Window(b, h) != 9 {
		t.Errorf("got %+v and %v", h, err)
	}
	b[len(b)-9] = 0xff
	if _, err := Parse(b); !errors.Is(err, rpc.ErrFormat) {
		t.Errorf("with more marks than bytes: %v", err)
	}
}

func FuzzEntry(f *testing.F) {
	f.Add(sealed(1, 1, 0, 1))
	f.Add(sealed(3, 5, 4, 2, 7))
	f.Add(EncodeLogStart(12))
	f.Add(EncodeAgeMark(AgeMark{12, 500}))
	f.Add(EncodeControl([]byte("data")))
	f.Add(EncodeSourceCommands([]byte("data")))
	f.Add(withMarks(withIDs(sealed(3, 5, 4, 2, 7), ID{1, wire.IDOf("a")}), 9, "marks"))
	f.Add(withIDs(sealed(3, 5, 4, 2, 7), ID{1, wire.IDOf("a")}, ID{8, wire.IDOf("b")}))
	f.Fuzz(func(t *testing.T, b []byte) {
		h, err := Parse(b)
		if err != nil {
			if !errors.Is(err, rpc.ErrFormat) {
				t.Fatalf("untyped error %v", err)
			}
			return
		}
		if h.Kind == KindAgeMark {
			if !bytes.Equal(EncodeAgeMark(AgeMarkOf(b)), b) {
				t.Fatal("an age mark does not encode to the same bytes")
			}
			return
		}
		if h.Kind == KindSourceCommands {
			if !bytes.Equal(EncodeSourceCommands(b[HeaderBytes:]), b) {
				t.Fatal("commands for sources do not encode to the same bytes")
			}
			return
		}
		if h.Kind == KindControl {
			if !bytes.Equal(EncodeControl(b[HeaderBytes:]), b) {
				t.Fatal("a control entry does not encode to the same bytes")
			}
			return
		}
		if h.Kind == KindLogStart {
			if !bytes.Equal(EncodeLogStart(LogStart(b)), b) {
				t.Fatal("a log start does not encode to the same bytes")
			}
			return
		}
		again := bytes.Clone(b[:HeaderBytes+int(h.Region)])
		h.Put(again)
		e := storage.Entry{Records: h.Records, Payload: b}
		seq, err := Descriptors(e)
		must(t, err)
		records := uint64(0)
		for d := range seq {
			again = AppendDescriptor(again, d)
			records += uint64(d.Count)
		}
		for ids := IDs(b, h); len(ids) > 0; {
			var id ID
			id, ids = NextID(ids)
			again = AppendID(again, id)
		}
		if h.Kind == KindSources {
			again = withMarks(again, Window(b, h), string(Marks(b)))
		} else if h.Kind == KindWindow {
			again = rpc.AppendUint64s(again, uint64(Window(b, h)))
		}
		if !bytes.Equal(again, b) || records != uint64(h.Records) || len(Batches(e)) != int(h.Region) {
			t.Fatal("an entry does not encode to the same bytes")
		}
	})
}
