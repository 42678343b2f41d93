package testenv

import (
	"os"
	"testing"
)

func TestClear(t *testing.T) {
	stays := map[string]bool{"TIDEWIRE_SERVER": false, "TIDEWIRE_SEED": true, "TIDEWIRE_SEEDS": false, "MY_TIDEWIRE_X": true}
	for name := range stays {
		t.Setenv(name, "a=b")
	}
	Clear("TIDEWIRE_SEED")
	for name, want := range stays {
		if _, got := os.LookupEnv(name); got != want {
			t.Errorf("%s is set: %t, want %t", name, got, want)
		}
	}
}
