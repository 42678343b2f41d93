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

func TestMain(m *testing.M) { os.Exit(harness.Main(m)) }
