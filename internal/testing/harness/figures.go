package harness

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"
)

// Figure is one result that a test measured.
type Figure struct {
	Test  string    `json:"test"`
	Name  string    `json:"name"`
	Value string    `json:"value"`
	Time  time.Time `json:"time"`
}

// Report logs a figure. If TIDEWIRE_FIGURES names a file, Report adds the figure to that file as a line of JSON.
func Report(t testing.TB, name, format string, args ...any) {
	t.Helper()
	f := Figure{Test: t.Name(), Name: name, Value: fmt.Sprintf(format, args...), Time: time.Now().UTC()}
	if RaceDetector {
		f.Name += ", with the race detector"
	}
	t.Logf("%s: %s", f.Name, f.Value)
	path := os.Getenv("TIDEWIRE_FIGURES")
	if path == "" {
		return
	}
	line, err := json.Marshal(f)
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := file.Write(append(line, '\n')); err != nil {
		t.Fatal(err)
	}
	if err := file.Close(); err != nil {
		t.Fatal(err)
	}
}

// Seed returns a random seed, or the one in TIDEWIRE_SEED, and logs it. The seed determines the records, and the number
// of acknowledgements after which each fault happens. What the node does at that moment still differs between runs.
func Seed(t testing.TB) uint64 {
	t.Helper()
	seed := rand.Uint64()
	if s := os.Getenv("TIDEWIRE_SEED"); s != "" {
		var err error
		if seed, err = strconv.ParseUint(s, 0, 64); err != nil {
			t.Fatalf("TIDEWIRE_SEED: %v", err)
		}
	}
	t.Logf("TIDEWIRE_SEED=%#x", seed)
	return seed
}

// Count returns the number in an environment variable, or usual if the variable is not set.
func Count(t testing.TB, variable string, usual int) int {
	t.Helper()
	if !slices.Contains(variables, variable) {
		t.Fatalf("Main removes %s from the environment: add it to the list in run.go", variable)
	}
	s := os.Getenv(variable)
	if s == "" {
		return usual
	}
	n, err := strconv.Atoi(s)
	if err != nil || n < 1 {
		t.Fatalf("%s=%q is not a number above 0", variable, s)
	}
	return n
}
