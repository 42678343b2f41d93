package testenv

import (
	"os"
	"path/filepath"
	"testing"
)

// SeriesFiles returns the files of the Numenta Anomaly Benchmark in the directory that TIDEWIRE_SERIES names, in the order
// of their names. The project does not contain them. Without any, the test fails.
func SeriesFiles(t testing.TB) []string {
	t.Helper()
	dir := os.Getenv("TIDEWIRE_SERIES")
	names, err := filepath.Glob(filepath.Join(dir, "*.csv"))
	if dir == "" || err != nil || len(names) == 0 {
		t.Fatalf("TIDEWIRE_SERIES is %q: set it to the absolute path of a directory with the CSV files that "+
			"docs/benchmarks.md names under Forecasts", dir)
	}
	return names
}
