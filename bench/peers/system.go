package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"

	"github.com/tidewire/tidewire/bench"
)

// subject is the subject of all records, or the first token if they have several.
const subject = "bench"

// streamName is the name of the measured stream.
const streamName = subject

func idleStream(i int) string { return fmt.Sprintf("idle-%d", i) }

// idleStreams calls create with the name of each stream that stays empty.
func idleStreams(spec Spec, create func(name string) error) error {
	var names []string
	for i := range spec.Streams - 1 {
		names = append(names, idleStream(i))
	}
	return createAll(names, create)
}

// createAll calls create with each name, for several at a time.
func createAll(names []string, create func(name string) error) error {
	const atOnce = 16
	var creating sync.WaitGroup
	errs := make([]error, atOnce)
	for first := range atOnce {
		creating.Go(func() {
			for i := first; i < len(names) && errs[first] == nil; i += atOnce {
				errs[first] = create(names[i])
			}
		})
	}
	creating.Wait()
	return errors.Join(errs...)
}

// System is a broker to measure.
type System interface {
	Name() string
	Fsync() string // when the broker syncs acknowledged records to the disk
	// Command returns the command that runs node i.
	Command(nodes []node, i int) (*exec.Cmd, error)
	// Ready returns an error until the node at the address answers.
	Ready(ctx context.Context, address string) error
	// Prepare creates the streams. Here and in the methods below, address lists all nodes, separated by commas.
	Prepare(ctx context.Context, address string, spec Spec) error
	// Publisher opens one connection that publishes. spec.Client selects the kind of client.
	Publisher(ctx context.Context, address string, spec Spec) (bench.Publisher, error)
	// Replay reads spec.Records records, starting at the first.
	Replay(ctx context.Context, address string, spec Spec) (*bench.Result, error)
	// Read reads from the first record until ctx ends. It calls each for every record with the size of its value; each
	// may block.
	Read(ctx context.Context, address string, spec Spec, each func(bytes int)) error
	// Route connects a publisher and a reader of new records, to measure the time from publish to delivery.
	Route(ctx context.Context, address string, spec Spec) (*bench.Route, error)
}

// helperSystem is a System whose nodes need another process, which must start first.
type helperSystem interface {
	Helper(n node) (*exec.Cmd, error)
}

var systems = []System{
	tidewire{},
	tidewire{base: true},
	floor{}, // the baseline: a minimal server, not a real broker
	natsListener{&jetStream{name: "tidewire-nats", plain: true}},
	tidewireKafka{},
	&jetStream{name: "jetstream"},
	&jetStream{name: "jetstream-always", sync: "always"},
	&redisStreams{name: "redis-always", sync: "always"},
	&redisStreams{name: "redis-everysec", sync: "everysec"},
	rabbitMQ{},
}

func systemNamed(name string) (System, error) {
	for _, s := range systems {
		if s.Name() == name {
			return s, nil
		}
	}
	return nil, fmt.Errorf("there is no system called %q", name)
}
