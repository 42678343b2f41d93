package telemetry

import (
	"strings"
	"testing"
)

// If the state cannot be collected, that collection fails. The node goes on, and later collections work again.
func TestPanicFailsTheScrape(t *testing.T) {
	broken := true
	m := New(Config{State: func() State {
		if broken {
			panic("melon")
		}
		return State{}
	}})
	if _, err := m.Gatherer().Gather(); err == nil || !strings.Contains(err.Error(), "panic: melon") || !strings.Contains(err.Error(), "collect_test.go") {
		t.Errorf("the scrape gives %v", err)
	}
	broken = false
	if all, err := m.Gatherer().Gather(); err != nil || len(all) == 0 {
		t.Errorf("after it: %d metrics, %v", len(all), err)
	}
}
