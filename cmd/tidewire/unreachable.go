package main

import (
	"fmt"
	"time"
)

// watchLeaders tells the user while a leader stays out of reach. A reader continues without its partitions meanwhile.
// unreachable is that method of the reader's client.
func (cn *connection) watchLeaders(unreachable func() error) (stop func()) {
	const warnAt = 2 // the first failure may be an election
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for failures := 0; ; {
			select {
			case <-stopping:
				return
			case <-time.After(cn.timeout / 2):
			}
			if err := unreachable(); err == nil {
				if failures >= warnAt {
					fmt.Fprintln(cn.app.err, "no longer waiting for a leader")
				}
				failures = 0
			} else if failures++; failures == warnAt {
				fmt.Fprintf(cn.app.err, "the records of some partitions may be delayed: %v\n", err)
			}
		}
	}()
	return func() {
		close(stopping)
		<-stopped
	}
}
