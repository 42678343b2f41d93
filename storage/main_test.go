package storage_test

import (
	"runtime/debug"
	"testing"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) {
	debug.SetGCPercent(1600) // the crash tests keep a few MB and allocate many GB: by default, collecting takes a third of their time
	goleak.VerifyTestMain(m)
}
