package main

import (
	"runtime/debug"
	"testing"
)

// A build says what it was built from, however it was built.
func TestBuiltFrom(t *testing.T) {
	clone := []debug.BuildSetting{{Key: "vcs.revision", Value: "8784dc5b1c2d0123"}, {Key: "vcs.modified", Value: "true"}}
	for _, x := range []struct {
		module   string
		settings []debug.BuildSetting
		want     versionInfo
	}{
		{"(devel)", nil, versionInfo{Version: "own", Commit: "unknown"}},
		{"(devel)", clone, versionInfo{Version: "own", Commit: "8784dc5b1c2d0123", Modified: true}},
		{"v0.0.0-20261218170102-8784dc5b1c2d+dirty", clone, versionInfo{Version: "own", Commit: "8784dc5b1c2d0123", Modified: true}},
		{"v0.0.0-20261218170102-8784dc5b1c2d", nil, versionInfo{Version: "own", Commit: "8784dc5b1c2d"}},
		{"v0.2.1-0.20261218170102-8784dc5b1c2d", nil, versionInfo{Version: "0.2.0+g8784dc5b1c2d", Commit: "8784dc5b1c2d"}},
		{"v0.2.0", nil, versionInfo{Version: "0.2.0", Commit: "v0.2.0"}},
		{"v0.3.0-rc.1", nil, versionInfo{Version: "0.3.0-rc.1", Commit: "v0.3.0-rc.1"}},
	} {
		got := versionInfo{Version: "own", Commit: "unknown"}
		if got.builtFrom(&debug.BuildInfo{Main: debug.Module{Version: x.module}, Settings: x.settings}); got != x.want {
			t.Errorf("%s: %+v, want %+v", x.module, got, x.want)
		}
	}
}

func TestDescribedAs(t *testing.T) {
	for commit, want := range map[string]string{
		"v0.2.0": "0.2.0", "v0.2.0-dirty": "0.2.0+dirty", "v0.2.0-3-g8784dc5": "0.2.0+3.g8784dc5", "v0.2.0-3-g8784dc5-dirty": "0.2.0+3.g8784dc5.dirty",
		"v0.3.0-rc.1": "0.3.0-rc.1", "v0.3.0-rc.1-3-g8784dc5": "0.3.0-rc.1+3.g8784dc5", "8784dc5": "own", "unknown": "own", "other-3-g8784dc5": "own",
	} {
		got := versionInfo{Version: "own"}
		if got.describedAs(commit); got != (versionInfo{Version: want, Commit: commit}) {
			t.Errorf("%s: %+v, want %s", commit, got, want)
		}
	}
}
