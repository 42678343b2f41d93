package manage

import (
	"strings"
	"testing"
	"time"
)

func TestExpiryProblem(t *testing.T) {
	now := time.Now()
	if got := expiryProblem(3, now, time.Hour); !strings.Contains(got, "node 3 expires on") {
		t.Error(got)
	}
	if got := expiryProblem(3, now, -time.Hour); !strings.Contains(got, "node 3 expired on") {
		t.Error(got)
	}
}
