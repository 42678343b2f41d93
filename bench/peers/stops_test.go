package main

import (
	"testing"
	"time"
)

const ms = time.Millisecond

func TestStopsNeedAllCores(t *testing.T) {
	first := []span{{0, 300 * ms}, {400 * ms, 410 * ms}, {500 * ms, 600 * ms}}
	second := []span{{0, 125 * ms}, {175 * ms, 350 * ms}, {409 * ms, 420 * ms}}
	if got, want := *stopsOf([][]span{first, second}, time.Second), (Stops{2, 0.25, 125 * ms}); got != want {
		t.Errorf("%+v, not %+v", got, want)
	}
	if got := *stopsOf([][]span{first, nil, second}, time.Second); got != (Stops{}) {
		t.Errorf("one core always ran: %+v", got)
	}
}
