package kafkarecord

import (
	"reflect"
	"testing"

	"pgregory.net/rapid"

	"github.com/tidewire/tidewire/proto/wire"
)

// stored returns the record that add puts into a batch.
func stored(t rapid.TB, add func(*wire.Builder) error) *wire.Record {
	var builder wire.Builder
	builder.Reset(nil, wire.MaxBatch)
	if err := add(&builder); err != nil {
		t.Fatal(err)
	}
	b, _ := wire.ParseBatch(builder.Finish(0, false))
	raw, _ := b.Raw(nil)
	it, r := b.Iterate(raw), new(wire.Record)
	it.Next(r)
	return r
}

func TestInAndOut(t *testing.T) {
	var c Converter
	some := rapid.SampledFrom([][]byte{nil, {}, []byte("x")})
	rapid.Check(t, func(t *rapid.T) {
		in := Record{Time: rapid.Int64().Draw(t, "time"), Key: some.Draw(t, "key"), Value: some.Draw(t, "value"), Headers: []wire.Header{}}
		for _, value := range rapid.SliceOfN(some, 0, 12).Draw(t, "headers") {
			in.Headers = append(in.Headers, wire.Header{Name: []byte("h"), Value: value})
		}
		if rapid.Bool().Draw(t, "subject") {
			in.Headers = append(in.Headers, wire.Header{Name: subjectName, Value: []byte("topic.more")})
		}
		out := c.Out("topic", stored(t, func(b *wire.Builder) error { return c.Append(b, "topic", &in) }))
		if out.Headers = append([]wire.Header{}, out.Headers...); !reflect.DeepEqual(in, out) {
			t.Fatalf("%#v\nwant %#v", out, in)
		}
	})
}

func TestNativeHeadersChangeNeitherSubjectNorData(t *testing.T) {
	r := stored(t, func(b *wire.Builder) error {
		return b.Append("topic", []byte("k"), []byte("v"), []wire.Header{{Name: subjectName, Value: []byte("other")}, {Name: []byte("h"), Value: []byte("x")},
			{Name: notesName, Value: []byte("key,0,7,-1,?")}}, 5)
	})
	want := Record{Time: 5, Key: []byte("k"), Value: []byte("v"), Headers: []wire.Header{{Name: []byte("h"), Value: []byte("x")}}}
	if got := new(Converter).Out("topic", r); !reflect.DeepEqual(got, want) {
		t.Fatalf("%+v", got)
	}
}
