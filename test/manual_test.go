package test

import (
	"io/fs"
	"strings"
	"testing"
)

// maxGuideWords counts as wc -w does, with code and tables.
const maxGuideWords = 2500

func TestGuidesAreShort(t *testing.T) {
	t.Parallel()
	files := repository(t)
	for _, page := range pagesMatching(t, files, "docs/guides/*.md") {
		if words := len(strings.Fields(textOf(t, files, page))); words > maxGuideWords {
			t.Errorf("%s has %d words, over %d: move its edge cases to docs/reference, or split it by task",
				page, words, maxGuideWords)
		}
	}
}

// The README links to the index, so each page is two clicks away from it.
func TestIndexListsEveryPage(t *testing.T) {
	t.Parallel()
	files := repository(t)
	index := textOf(t, files, "docs/README.md")
	for _, pattern := range []string{"docs/*.md", "docs/guides/*.md", "docs/reference/*.md"} {
		for _, page := range pagesMatching(t, files, pattern) {
			if name := strings.TrimPrefix(page, "docs/"); name != "README.md" && !strings.Contains(index, "]("+name+")") {
				t.Errorf("docs/README.md has no link to %s", name)
			}
		}
	}
}

func pagesMatching(t *testing.T, files fs.FS, pattern string) []string {
	t.Helper()
	pages, err := fs.Glob(files, pattern)
	if err != nil || len(pages) == 0 {
		t.Fatalf("no page matches %s: %v", pattern, err)
	}
	return pages
}
