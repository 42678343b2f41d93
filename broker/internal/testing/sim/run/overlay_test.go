package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestOverlay(t *testing.T) {
	root := t.TempDir()
	path := filepath.Join(root, "a.go")
	if err := os.WriteFile(path, []byte("func f() {\n\tg()\n\tg()\n}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	o := overlay{}
	err := o.add(root, []edit{atStart("a.go", "f()", "first()"), {file: "a.go", old: "g()", new: "h()", times: 2}})
	if want := "func f() { first();\n\th()\n\th()\n}\n"; err != nil || o[path] != want {
		t.Errorf("got %q, %v; want %q", o[path], err, want)
	}
	for want, e := range map[string]edit{
		`"func f(int) {" 0 times`: atStart("a.go", "f(int)", ""),
		`"g()" 2 times`:           {file: "a.go", old: "g()"},
		"b.go":                    {file: "b.go", old: "g()"},
	} {
		if err := (overlay{}).add(root, []edit{e}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want an error with %s", err, want)
		}
	}
}

func TestEditsFitTheProduct(t *testing.T) {
	if err := (overlay{}).add("../../../../..", productEdits); err != nil {
		t.Errorf("update productedits.go: %v", err)
	}
	if err := (overlay{}).add("../../../../..", plantedEdits); err != nil {
		t.Errorf("update planted.go: %v", err)
	}
}
