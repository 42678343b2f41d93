package timeline

import (
	"reflect"
	"slices"
	"testing"
)

var sample = File{Run{"0.3.0", map[string]string{"log.level": "info"}}, []Event{
	{ID: "7-shop0", Time: noon, Kind: QuotaChanged, User: "admin", Name: "shop", Changes: []Change{{"streams", "1", "2"}}},
	{ID: "A-1", Time: at(1), Kind: NodeStarted, Node: 2},
}}

const golden = `10150715 {"run":{"version":"0.3.0","settings":{"log.level":"info"}}}
5d1cde2b {"event":{"id":"7-shop0","time":"2020-01-05T12:00:00Z","kind":"quota-changed","user":"admin","name":"shop","changes":[{"field":"streams","before":"1","after":"2"}]}}
2fdb0535 {"event":{"id":"A-1","time":"2020-01-05T12:00:01Z","kind":"node-started","node":2}}
`

func TestGoldenFile(t *testing.T) {
	if got := string(sample.Encode()); got != golden {
		t.Errorf("got\n%s", got)
	}
	if got, corrupt := Decode([]byte(golden)); corrupt != 0 || !reflect.DeepEqual(got, sample) {
		t.Errorf("got %+v with %d corrupt lines", got, corrupt)
	}
}

func TestFlippedBitLosesOnlyItsLines(t *testing.T) {
	for bit := range 8 * len(golden) {
		content := []byte(golden)
		content[bit/8] ^= 1 << (bit % 8)
		got, corrupt := Decode(content)
		invented := slices.ContainsFunc(got.Events, func(e Event) bool {
			return !reflect.DeepEqual(e, sample.Events[0]) && !reflect.DeepEqual(e, sample.Events[1])
		})
		if corrupt == 0 || invented || len(got.Events) == 0 && got.Run.Version == "" {
			t.Fatalf("with bit %d flipped: %+v, %d corrupt lines", bit, got, corrupt)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte(`{"event":{"id":"a","kind":"client-left","seen_by":[1],"changes":[{}],"undo":["x"]}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		Decode(text)
		file, _ := Decode([]byte(checksum(text) + " " + string(text)))
		var b Book
		b.Add(file.Events...)
		b.Add(file.Events...)
		texts(b.Read())
	})
}
