// Package compat tests what users of released builds rely on: their stored data open whole, and their Go programs compile.
// TestPromisedNames in cmd/tidewire does the same for flags, settings, metrics, JSON fields, gRPC and errors.
//
// testdata/README.md says what the files there contain.
package compat

import (
	"os"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/harness"
)

// releases are the builds whose Go names and cluster data are in testdata.
var releases = []string{"eb67400", "c5d472e", "d28cc50"}

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
