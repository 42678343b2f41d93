package sources

import (
	"bytes"
	"errors"
	"slices"
	"testing"
)

func sequences(n int) (all []uint64) {
	for i := range n {
		all = append(all, uint64(i))
	}
	return all
}

// nextPage returns a page after a round trip through its encoding, and the cursor for the next one, or nil.
func (p *partition) nextPage(after *Saved) (Page, *Saved) {
	p.t.Helper()
	page, more := p.Page(after)
	page, err := DecodePage(page.Encode()) // it refuses more than MaxPageBytes
	if err != nil {
		p.t.Fatal(err)
	}
	if !more {
		return page, nil
	}
	cursor := page[len(page)-1].Cursor()
	cursor, err = DecodeSaved(cursor.Append(nil))
	if err != nil {
		p.t.Fatal(err)
	}
	return page, &cursor
}

func (p *partition) restorePage(page Page) {
	for _, s := range page {
		p.apply(Restore(s, p.end, 1000))
	}
}

func TestPagesHaveEachPinOnce(t *testing.T) {
	const many = 90_000
	p := &partition{t: t}
	idle := Ref{Consumer: "idle", Stream: "jobs", Generation: 1}
	p.store(idle, 0)
	p.apply(p.Release(idle.Key, Progress{Generation: 2}, p.end)...)
	p.store(workers, sequences(many)...)
	p.store(importNamed("running"), sequences(many)...)
	p.apply(Finish(importNamed("done").Key, 5, []byte("sum"), p.end))

	restored := &partition{t: t, end: p.end}
	var items []Saved
	pages, pins := 0, 0
	for cursor := (*Saved)(nil); pages == 0 || cursor != nil; pages++ {
		var page Page
		page, cursor = p.nextPage(cursor)
		restored.restorePage(page)
		items = append(items, page...)
	}
	for _, s := range items {
		pins += len(s.Pins)
	}
	results, lines := restored.Pins()
	if pages < 3 || pins != 2*many || results != many || lines != many || restored.Has(idle.Key) {
		t.Errorf("%d pages have %d pins, and restore %d and %d", pages, pins, results, lines)
	}
	firstConsumer := slices.IndexFunc(items, func(s Saved) bool { return !s.IsImport() })
	if slices.ContainsFunc(items[firstConsumer:], func(s Saved) bool { return s.IsImport() }) {
		t.Error("an import follows a consumer")
	}
	restored.want(importNamed("done"), 1, Finished, Finished, Finished, Finished, Finished, New)
}

// The pins that an import finishes between two pages are in neither, so the second page has its progress.
func TestImportFinishesBetweenPages(t *testing.T) {
	const many = 90_000
	p := &partition{t: t}
	lines := importNamed("lines")
	p.store(lines, sequences(many)...)
	first, cursor := p.nextPage(nil)
	p.apply(Finish(lines.Key, many, []byte("all"), p.end))
	second, _ := p.nextPage(cursor)

	restored := &partition{t: t, end: p.end}
	restored.restorePage(slices.Concat(first, second, first)) // a resumed restore sends pages again
	if got := restored.Imported(lines.Key, 0); got.Finished != many || len(got.Records) > 0 {
		t.Errorf("the import has finished %d records, and has %d others", got.Finished, len(got.Records))
	}
}

func FuzzDecodePage(f *testing.F) {
	page, _ := sample(f).Page(nil)
	f.Add(page.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		page, err := DecodePage(b)
		if err != nil {
			if !errors.Is(err, ErrFormat) {
				t.Fatalf("untyped error %v", err)
			}
			return
		}
		if again, err := DecodePage(page.Encode()); err != nil || !bytes.Equal(again.Encode(), page.Encode()) {
			t.Fatalf("the page changes in a round trip: %v", err)
		}
		p := sample(t)
		p.restorePage(page)
		for i := range page {
			p.nextPage(&page[i])
		}
	})
}
