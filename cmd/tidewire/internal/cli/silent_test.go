package cli

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"
)

// An address that has answered is used at once, and a slow one still gets its turn.
func TestSkippingSilentWaitsForOneAddressAtATime(t *testing.T) {
	release := make(chan struct{})
	slow := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-release }))
	defer slow.Close()
	quick := httptest.NewServer(http.NotFoundHandler())
	defer quick.Close()
	addresses := []string{quick.Listener.Addr().String(), quick.Listener.Addr().String(), slow.Listener.Addr().String()}

	usable, stop := new(Connection).skippingSilent(t.Context(), addresses, time.Hour)
	defer stop()
	var got []string
	for address := range usable {
		if got = append(got, address); len(got) == 2 {
			close(release)
		}
	}
	if !slices.Equal(got, addresses) {
		t.Errorf("got %v, want %v", got, addresses)
	}
}
