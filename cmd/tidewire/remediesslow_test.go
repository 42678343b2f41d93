//go:build long && !race

package main

import (
	"sync"
	"testing"
)

// These troubles mostly wait, so all run at once, whatever -parallel says.
func TestSlowRemedies(t *testing.T) {
	t.Parallel()
	var all sync.WaitGroup
	for _, r := range remedies {
		if r.slow {
			all.Go(func() { t.Run(r.kind+" "+r.form, r.try) })
		}
	}
	all.Wait()
}
