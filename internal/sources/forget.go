package sources

import (
	"cmp"
	"maps"
	"slices"
)

// forgetImports brings the imports back within MaxImports and MaxPins, so that no new import is ever refused.
func (t *Table) forgetImports() {
	if len(t.imports.byKey) > MaxImports {
		// The newer half always stays. Of the older half, finished imports go first, and among those the shortest. So a
		// script that uses a new id each second does not displace a large import.
		older := byUse(t.imports.byKey)[:MaxImports/2]
		slices.SortStableFunc(older, func(a, b *source) int {
			return cmp.Or(cmp.Compare(min(a.pins.count, 1), min(b.pins.count, 1)), cmp.Compare(a.Finished, b.Finished))
		})
		for _, s := range older[:len(older)/2] {
			t.drop(s)
		}
	}
	if t.imports.pins <= MaxPins {
		return
	}
	for _, s := range byUse(t.imports.byKey) {
		if s.pins.count > 0 && t.imports.pins > MaxPins-MaxPins/8 {
			t.drop(s)
		}
	}
}

// byUse returns the sources from the one that has been unused longest.
func byUse(all map[Key]*source) []*source {
	return slices.SortedFunc(maps.Values(all), func(a, b *source) int { return cmp.Compare(a.used, b.used) })
}
