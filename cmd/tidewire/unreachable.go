package main

import (
	"fmt"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// warnUnreachable says why the figures of some partitions are missing, if the client cannot reach their leader.
func (a *app) warnUnreachable(cl *client.Client) {
	if err := cl.Unreachable(); err != nil {
		fmt.Fprintln(a.err, "warning:", err)
	}
}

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
