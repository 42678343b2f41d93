package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// go test ignores names of tests that do not exist, so a renamed test would silently drop out of the nightly run.
func TestPlannedTestsExist(t *testing.T) {
	sources, err := filepath.Glob("../*_test.go")
	if err != nil || len(sources) == 0 {
		t.Fatal(sources, err)
	}
	exists := map[string]bool{}
	for _, name := range sources {
		b, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(`(?m)^func (Test\w+)\(`).FindAllSubmatch(b, -1) {
			exists[string(m[1])] = true
		}
	}
	for _, s := range tests(options{}) {
		for _, name := range regexp.MustCompile(`Test\w+`).FindAllString(strings.Join(s.args, " "), -1) {
			if !exists[name] {
				t.Errorf("step %s: there is no %s", s.name, name)
			}
		}
	}
}

func TestFuzzerTimedOut(t *testing.T) {
	const began = "fuzz: elapsed: 30s, execs: 239969 (0/sec), new interesting: 1 (total: 39)\n"
	for _, c := range []struct {
		name, out string
		want      bool
	}{
		{"its own deadline", began + "--- FAIL: FuzzSniff (30.11s)\n    context deadline exceeded\nFAIL\n", true},
		{"a finding", began + "--- FAIL: FuzzSniff (30.11s)\n    --- FAIL: FuzzSniff (0.00s)\n        f_test.go:9: no\n    \n    Failing input written to testdata/fuzz/FuzzSniff/1\n", false},
		{"a finding that mentions a deadline", began + "--- FAIL: FuzzSniff (30.11s)\n    context deadline exceeded\n    \n    Failing input written to testdata/fuzz/FuzzSniff/1\n", false},
		{"a worker that hung", began + "--- FAIL: FuzzSniff (30.11s)\n    fuzzing process hung or terminated unexpectedly: exit status 2\n", false},
		{"no fuzzer", "--- FAIL: TestKill (30.11s)\n    context deadline exceeded\nFAIL\n", false},
		{"passed", began + "PASS\n", false},
	} {
		if got := fuzzerTimedOut([]byte(c.out)); got != c.want {
			t.Errorf("%s: %v", c.name, got)
		}
	}
}
