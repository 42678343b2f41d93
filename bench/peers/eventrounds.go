package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// EventRow holds the results of one event (a fault or a bulk operation; see events.go) on one system.
type EventRow struct {
	Event       string      `json:"event"`
	System      string      `json:"system"`
	Runs        []*EventRun `json:"runs"`
	Failures    []string    `json:"failures,omitempty"`    // the errors of the rounds that are not in Runs
	Unsupported string      `json:"unsupported,omitempty"` // why the event cannot run on this machine
}

// eventCases returns a Case for each event in a comma-separated list, or for every event if the list is "all".
func eventCases(list string) (cases []*Case, err error) {
	chosen, err := eventsNamed(list)
	for _, e := range chosen {
		cases = append(cases, &Case{Name: e.name, Event: &e, Metric: p99, Entries: e.entries()})
	}
	return cases, err
}

// measureEvent runs all rounds of an event. It continues after a round that fails.
func (in *runner) measureEvent(ctx context.Context, c *Case) (rows []*EventRow, err error) {
	for _, e := range c.Entries {
		rows = append(rows, &EventRow{Event: c.Name, System: e.System})
	}
	for round := range in.rounds {
		for _, at := range order(round, len(rows)) {
			row := rows[at]
			name := fmt.Sprintf("%s: %s, round %d of %d", c.Name, row.System, round+1, in.rounds)
			in.showStatus(name)
			in.restDisk(ctx, c)
			run, err := in.trial(ctx, c.Event, row.System)
			switch {
			case ctx.Err() != nil:
				return nil, ctx.Err()
			case err != nil:
				row.Failures = append(row.Failures, err.Error())
				in.printLine(fmt.Sprintf("%s FAILS: %v", name, err))
			case run.Unsupported != "":
				row.Unsupported = run.Unsupported
			default:
				row.Runs = append(row.Runs, run)
				in.printLine(fmt.Sprintf("%s: ack p99 %s ms, max %s ms",
					name, figure(milli(run.Ack.P99)), figure(milli(run.Ack.Max))))
			}
		}
	}
	return rows, nil
}

// trial runs one round of an event in a child process, and returns its result.
func (in *runner) trial(ctx context.Context, e *event, system string) (*EventRun, error) {
	dir, err := os.MkdirTemp(in.dir, prefix)
	if err != nil {
		return nil, err
	}
	defer in.removeData(dir)
	ctx, cancel := context.WithTimeout(ctx, trialTimeout+time.Minute)
	defer cancel()
	cmd := selfCommand(ctx, trialCommand)
	if e.rig == linkRig {
		isolate(cmd)
	}
	run := new(EventRun)
	job := trialJob{
		Event:      e.name,
		System:     system,
		Dir:        dir,
		Quick:      in.quick,
		WatchStops: in.seesStops,
		Tools:      tools,
		Binaries:   binaries,
		FirstPort:  firstPort,
	}
	err = exchange(cmd, job, run)
	if e.rig == linkRig && cmd.Process == nil {
		return &EventRun{Unsupported: fmt.Sprint("it needs root, and network namespaces: ", err)}, nil
	}
	return run, err
}

// eventFailures returns the errors of all rounds.
func (r *Report) eventFailures() (err error) {
	for _, row := range r.Events {
		for _, failure := range row.Failures {
			err = errors.Join(err, fmt.Errorf("%s on %s: %s", row.Event, row.System, failure))
		}
	}
	return err
}
