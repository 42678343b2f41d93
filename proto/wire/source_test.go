package wire

import (
	"bytes"
	"errors"
	"slices"
	"strings"
	"testing"
)

// withSources returns the body of a PUBLISH of version 3: the vector publish_result after a change.
func withSources(change func(*Conditions)) body {
	c := Conditions{Sources: slices.Clone(result.Sources), Origins: slices.Clone(result.Origins), IDs: result.IDs}
	change(&c)
	return &conditionalBody{oneSubject, c, 3}
}

// ofRecords returns the body of a PUBLISH of version 3 with n records that have no source.
func ofRecords(n int) body {
	b := batch{Subject: "a", Records: make([]record, n)}
	return &conditionalBody{b, Conditions{Sources: []Source{workers}, Origins: make([]Origin, n)}, 3}
}

func importedOf(n int) body {
	b := new(importedBody)
	for i := range uint64(n) {
		b.Records = append(b.Records, ImportedRecord{Sequence: i})
	}
	return b
}

// Each of these bodies has exactly one invalid field, or is just within a limit.
func TestSourceBodies(t *testing.T) {
	source := func(s Source) body { return withSources(func(c *Conditions) { c.Sources[0] = s }) }
	sources := func(n int) body {
		return withSources(func(c *Conditions) { c.Sources = slices.Repeat(c.Sources, n) })
	}
	sequence := func(n uint64) body { return withSources(func(c *Conditions) { c.Origins[0].Sequence = n }) }
	digest := func(n int) body { return &importBody{Import{Source: nightly, Digest: make([]byte, n)}} }
	const valid, invalid = true, false
	for name, c := range map[string]struct {
		body  body
		valid bool
	}{
		"most sources":         {sources(MaxSources), valid},
		"too many sources":     {sources(MaxSources + 1), invalid},
		"most records":         {ofRecords(MaxIDs), valid},
		"too many records":     {ofRecords(MaxIDs + 1), invalid},
		"highest sequence":     {sequence(MaxSequence), valid},
		"sequence of 64 bits":  {sequence(MaxSequence + 1), invalid},
		"at an offset":         {withSources(func(c *Conditions) { c.AtOffset = true }), valid},
		"a condition on a key": {withSources(func(c *Conditions) { c.Key = KeyFree }), invalid},
		"an unlisted source":   {withSources(func(c *Conditions) { c.Origins[0].Source = 2 }), invalid},
		"an origin too few":    {withSources(func(c *Conditions) { c.Origins = c.Origins[:1] }), invalid},
		"no ids":               {withSources(func(c *Conditions) { c.IDs = nil }), invalid},
		"a source without id":  {withSources(func(c *Conditions) { c.IDs = idsOf("", "a") }), invalid},
		"generation 0":         {source(Source{Consumer: "a"}), invalid},
		"no consumer":          {source(Source{Generation: 1}), invalid},
		"a bad consumer name":  {source(Source{Consumer: "a b", Generation: 1}), invalid},
		"no subject":           {source(Source{Import: invoice}), invalid},
		"a filter as subject":  {source(Source{Import: invoice, Subject: "a.*"}), invalid},
		"a long subject":       {source(Source{Import: invoice, Subject: strings.Repeat("s", MaxSubject+1)}), invalid},
		"import of a consumer": {&importBody{Import{Source: workers}}, invalid},
		"longest digest":       {digest(MaxDigest), valid},
		"a long digest":        {digest(MaxDigest + 1), invalid},
		"an unknown import":    {importedOf(0), valid},
		"most imported":        {importedOf(MaxImported), valid},
		"too many imported":    {importedOf(MaxImported + 1), invalid},
		"a long stored digest": {&importedBody{Imported{Digest: make([]byte, MaxDigest+1)}}, invalid},
		"more after none":      {&importedBody{Imported{More: true}}, invalid},
		"a sequence twice":     {&importedBody{Imported{Records: []ImportedRecord{{1, 1}, {1, 2}}}}, invalid},
	} {
		f := mustDecode(t, c.body.frame(nil, 0, 1))
		err := newBody(f.Op, f.Version).Decode(f.Body)
		if c.valid && err != nil || !c.valid && !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// The encoders cannot write these bodies, so each is a vector with other bytes in one place.
func TestSourceBytesRefused(t *testing.T) {
	for name, c := range map[string]struct{ vector, old, new string }{
		"no source":              {"publish_result", "010107776f726b6572730500ac02", "00"},
		"kind 0":                 {"publish_result", "0107776f726b", "0007776f726b"},
		"kind 3":                 {"publish_result", "0107776f726b", "0307776f726b"},
		"a partition of 33 bits": {"publish_result", "0500ac02", "058080808010ac02"},
		"an import of zeros":     {"import", "2a3b62b53ddb9f167b63d22202a36081", strings.Repeat("00", IDBytes)},
		"more is 2":              {"imported", "57010002", "57010202"},
		"generation 0":           {"stored_generation", "ac02", "00"},
	} {
		f := mustDecode(t, readHex(t, c.vector))
		if n := bytes.Count(f.Body, unhex(c.old)); n != 1 {
			t.Fatalf("%s: the vector has the bytes %d times", name, n)
		}
		changed := bytes.Replace(f.Body, unhex(c.old), unhex(c.new), 1)
		if err := newBody(f.Op, f.Version).Decode(changed); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// FuzzBody has only the versions 0 and 1 of PUBLISH. The later ones must keep the same rules, and each origin that a
// decoder accepts must name a valid source and have an id.
func FuzzConditions(f *testing.F) {
	for _, frame := range seedFrames(f) {
		if frame.Op == OpPublish && frame.Version > 1 {
			f.Add(frame.Version == 3, frame.Body)
		}
	}
	f.Fuzz(func(t *testing.T, hasSources bool, p []byte) {
		version := uint8(2)
		if hasSources {
			version = 3
		}
		var b Batch
		var c Conditions
		var err error
		if n := allocated(func() { b, c, err = ParseConditional(p, version) }); n > allocationSlack+32*uint64(len(p)) {
			t.Fatalf("%d bytes allocate %d", len(p), n)
		}
		if err != nil {
			if !errors.Is(err, ErrMalformed) {
				t.Fatalf("an error of the wrong type: %v", err)
			}
			return
		}
		if again := c.AppendTo(bytes.Clone(b.Bytes)); !bytes.Equal(again, p) || c.Version() != version {
			t.Fatalf("%x encodes again to %x, version %d", p, again, c.Version())
		}
		for i, o := range c.Origins {
			if o.Source != 0 && (c.Sources[o.Source-1].Check() != nil || ID(c.IDs[i*IDBytes:]) == ID{}) {
				t.Fatalf("record %d has an invalid source, or no id: %+v", i, c)
			}
		}
	})
}
