//go:build sim

package access_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"
)

// TestWithoutRenewal: if the next token comes too late or has other groups, the same work is disturbed. Still no publish fails.
// It needs virtual time: in real time, the scheduler decides whether the consumers notice a reconnect.
func TestWithoutRenewal(t *testing.T) {
	for _, cause := range []string{"expiry", "other groups"} {
		t.Run(cause, func(t *testing.T) {
			f := federate(t, 3)
			var tokens int
			var next time.Time
			got := f.workAcrossTokens(func(context.Context) (string, error) {
				if tokens++; cause == "other groups" {
					return f.Token("ann", tokenLifetime, "web", fmt.Sprint("team", tokens)), nil
				}
				if time.Now().Before(next) {
					return "", errors.New("the issuer is down")
				}
				next = time.Now().Add(tokenLifetime + time.Second)
				return f.Token("ann", tokenLifetime, "web"), nil
			})
			if got.failed > 0 || got.connects == 0 || got.rebalances+got.redeliveries == 0 {
				t.Errorf("%+v", got)
			}
		})
	}
}
