// Package testenv keeps a developer's settings away from the nodes and commands that tests start, and finds
// test data that are not in the repository.
package testenv

import (
	"os"
	"slices"
	"strings"
)

// Clear removes the variables that start with TIDEWIRE_ from the environment, except those in keep. TestMain calls it.
func Clear(keep ...string) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "TIDEWIRE_") && !slices.Contains(keep, name) {
			_ = os.Unsetenv(name) // the name is valid
		}
	}
}
