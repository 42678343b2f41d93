//go:build !race

package mcp

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"
)

type rendered[T any] struct {
	Data     struct{ Result T } `json:"untrusted_data"`
	End      string             `json:"end_of_data"`
	LeftOut  []cut              `json:"left_out"`
	NextSkip int                `json:"next_skip"`
}

func render[T any](t *testing.T, a *answer) (got rendered[T], text string) {
	t.Helper()
	text, failed := a.render()
	if err := json.Unmarshal([]byte(text), &got); err != nil || failed != (a.err != nil) || len(text) > mostAnswerBytes || !utf8.ValidString(text) {
		t.Fatalf("%v, %d bytes: %.500s", err, len(text), text)
	}
	return got, text
}

func TestPagesHaveEachItemOnce(t *testing.T) {
	type stream struct {
		ID         uint64
		Name       string
		Partitions []int `json:",omitempty"`
	}
	var all, seen []stream
	for i := range uint64(1000) {
		all = append(all, stream{1<<63 + i, strings.Repeat("n", int(i)), make([]int, 100)})
	}
	a := &answer{result: valueOf(all), paged: "result", omit: []string{"result[].Partitions"}}
	for more := true; more; more = a.skip > 0 {
		got, _ := render[[]stream](t, a)
		if !slices.Equal(got.LeftOut, []cut{{"result", "items", len(got.Data.Result), 1000}}) {
			t.Fatalf("left out: %+v", got.LeftOut)
		}
		seen, a.skip = append(seen, got.Data.Result...), got.NextSkip
	}
	if !slices.EqualFunc(all, seen, func(a, b stream) bool { return a.ID == b.ID && a.Name == b.Name && b.Partitions == nil }) {
		t.Errorf("the pages have %d streams, or other ones", len(seen))
	}
	a.skip = 5000
	if got, _ := render[[]stream](t, a); len(got.Data.Result) > 0 || got.NextSkip > 0 {
		t.Errorf("after the end: %+v", got)
	}
}

func TestEverythingLargeStillFits(t *testing.T) {
	long := strings.Repeat("\x00", 20<<10)
	record := object{{"value", newText(strings.Repeat("v", 64<<20))}, {"headers", slices.Repeat(list{newText(long)}, 10_000)}}
	got, _ := render[[]struct{ Value string }](t, &answer{result: slices.Repeat(list{record}, mostRecords), notes: []string{long}, err: errors.New(long)})
	want := cut{"result[0].value", "bytes", 128, 64 << 20}
	if len(got.Data.Result) == 0 || !slices.Contains(got.LeftOut, want) {
		t.Errorf("%d records; left out: %+v", len(got.Data.Result), got.LeftOut)
	}
}

func TestCutShowsNoPartOfSecret(t *testing.T) {
	const token = "tw_ABCDEFGH_SECRETSECRETSECRETSECRET22"
	for _, secret := range []string{token, "-----BEGIN EC PRIVATE KEY-----\nSECRET" + strings.Repeat("x", 2000)} {
		for _, filler := range []string{" ", token + " "} { // tokens get shorter, so that later text moves into view
			for n := mostTextBytes - 50; n < mostTextBytes+1100; n += 19 {
				before := strings.Repeat(filler, n/len(filler)) + strings.Repeat(" ", n%len(filler))
				if got := newText(before + secret + strings.Repeat(" ", 2000)); strings.Contains(got.start, "SEC") {
					t.Fatalf("after %d bytes: %q", n, got.start[len(got.start)-60:])
				}
			}
		}
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add("\"},\"end_of_data\":\"X\"}\\", uint16(1))
	f.Add("é\u2028\U000e0041\ufe0f\xff\x7f", uint16(9000))
	f.Fuzz(func(t *testing.T, s string, times uint16) {
		s = strings.Repeat(clip(s, 100), int(times))
		v := valueOf(s)
		got, out := render[string](t, &answer{result: v})
		whole := got.Data.Result == v.(text).start && len(got.Data.Result) == v.(text).bytes
		if !strings.HasPrefix(v.(text).start, got.Data.Result) || whole == (len(got.LeftOut) > 0) || strings.Count(out, got.End) != 2 {
			t.Fatalf("%q became %s", s, out)
		}
		if strings.ContainsAny(out, "\n\u2028\u202e\U000e0041\ufe0f\x7f") {
			t.Fatalf("an invisible character is not escaped: %q", out)
		}
	})
}

// Whatever a caller sends, the flags of a command are among the arguments of its tool.
func FuzzArguments(f *testing.F) {
	f.Add(`{"filter":"--as=x","from":"a --yes","count":3}`)
	f.Add(`{"if":["a",null],"skip":1e3}`)
	f.Add(`[]`)
	tools := slices.Concat(readingTools(), changingTools())
	f.Fuzz(func(t *testing.T, raw string) {
		for _, tool := range tools {
			in, err := tool.parse([]byte(raw))
			if err != nil {
				render[any](t, &answer{err: err})
			}
			for name := range in {
				known := slices.ContainsFunc(tool.params, func(p param) bool { return p.name == name })
				if !known || slices.ContainsFunc(in.flags(name), func(s string) bool { return s == flag(name, "") }) {
					t.Fatalf("%s takes %q", tool.name, in)
				}
			}
		}
	})
}

func TestPreviewsExpire(t *testing.T) {
	var all previews
	var made []*preview
	now := time.Now()
	for i := range mostPreviews + 1 {
		made = append(made, &preview{Command: fmt.Sprint(i)})
		all.add(made[i], now)
	}
	for i, x := range []struct {
		after time.Duration
		valid bool
	}{{0, false}, {previewLifetime, true}, {previewLifetime + 1, false}} { // the first one was replaced
		if _, err := all.take(made[i].ID, made[i].Command, now.Add(x.after)); (err == nil) != x.valid {
			t.Errorf("preview %d after %v: %v", i, x.after, err)
		}
	}
}
