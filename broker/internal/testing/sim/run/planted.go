package main

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// plantedSeeds is the number of seeds within which the simulator must find each planted fault.
const plantedSeeds = 20

// planted lists the faults, and the failures that count as finding them. Any other failure would prove nothing.
var planted = []struct {
	name    string
	failure *regexp.Regexp
	args    string
}{
	// With other faults and workloads, a node or a client nearly always reports the loss before the checks can find it.
	{"no-fsync", regexp.MustCompile(`\[(lost|ack)\].*`), "-mode safety -nodes 3 -replicas 3 -work kv -faults blackout -for 90s"},
	// Later small writes reveal the loss, so the nodes usually report it. Power cuts alone must cause none.
	{"no-fsync-of-large-writes", regexp.MustCompile(`\[(lost|ack)\].*|DATA_LOSS.*`),
		"-mode safety -work log -faults blackout -bytes 131072 -partitions 2"},
	{"erased-bytes-in-wal", regexp.MustCompile(`\[remains\] wal/.*`), "-mode safety -work erase"},
	{"ack-before-commit", regexp.MustCompile(`\[(lost|ack)\].*`), ""},
	{"read-without-confirm", regexp.MustCompile(`\[stale\].*`), ""},
	{"confirm-commits-early", regexp.MustCompile(`\[(early|undone)\].*`), ""},
	{"confirm-acks-early", regexp.MustCompile(`\[(early|undone)\].*`), ""},
	{"false-duplicate", regexp.MustCompile(`\[missing\].*`), "-mode safety -work forward"},
	{"release-pins-early", regexp.MustCompile(`\[repeated\].*`), "-mode safety -work forward"},
	{"release-no-pins", regexp.MustCompile(`\[pins\].*`), "-mode safety -work forward"},
	{"repeat-imported-lines", regexp.MustCompile(`\[repeated\].*`), "-mode safety -work import"},
	{"drop-failed-jobs", regexp.MustCompile(`\[dropped\].*`), "-mode safety -work failed"},
	{"finish-failed-jobs", regexp.MustCompile(`\[repeated\].*`), "-mode safety -work failed"},
	{"seek-forgets-results", regexp.MustCompile(`\[repeated\].*`), "-mode safety -work failed"},
}

// plantedEdits put all faults into one build. The environment variable PLANTED turns one on.
var plantedEdits = []edit{
	{file: "storage/planted.go", new: "package storage\nimport \"os\"\nvar Planted = os.Getenv(\"PLANTED\")\n"},
	// Only partitions with records lack their syncs, of the WAL and of segments. A node refuses to start with an empty log
	// or a shorter catalog, which is too easy to find.
	{file: "storage/planted_sync.go",
		new: "package storage\n" + `func (l *Log) noSync() bool { return Planted == "no-fsync" && l.cfg.WAL != nil && l.tail.offset > 0 }`},
	{file: "storage/append.go", old: "if err := l.cfg.Syncs.sync(s.file); err != nil {\n\t\treturn 0,",
		new: "if l.noSync() || Planted == `no-fsync-of-large-writes` && end-pos >= smallWrite {} " +
			"else if err := l.cfg.Syncs.sync(s.file); err != nil {\nreturn 0,"},
	{file: "storage/wal_buffer.go", old: "return l.cfg.WAL.running() &&", new: "return !l.noSync() && l.cfg.WAL.running() &&"},
	atStart("storage/wal_checkpoint.go", "(w *WAL) Erase() error", `if Planted == "erased-bytes-in-wal" { return w.Checkpoint() }`),
	// The leader acks the batches of an entry when it gives the entry to Raft.
	atStart("raft/partition_flight.go", "(p *Partition) submitLocked(o *outgoing) bool",
		`if storage.Planted == "ack-before-commit" && o.futures == 0 { p.ackEarlyLocked(o) }`),
	{file: "raft/partition_flight.go", old: "p.cfg.Committed(done)", new: "p.cfg.Committed(notAcked(done))"},
	{file: "raft/partition_apply.go", old: "p.cfg.Committed(p.done)", new: "p.cfg.Committed(notAcked(p.done))"},
	{file: "raft/planted.go", new: ackEarly},
	// Only partitions answer without the leader, so the nodes still start with the current catalog.
	atStart("raft/group_confirm.go", "(g *Group) Confirm(ctx context.Context) error",
		`if _, ok := g.cfg.Machine.(partitionMachine); ok && storage.Planted == "read-without-confirm" { return nil }`),
	// The leader confirms the commits of a group, or the acks of a queue, before it replicates them.
	{file: "broker/internal/consume/ack.go", old: "if needsMajority {", new: "answers = confirmEarly(answers); if needsMajority {"},
	{file: "broker/internal/consume/planted.go", new: confirmEarly},
	{file: "raft/partition_sources.go", old: "r.verdict = verdict\n", new: "r.verdict = plantedVerdict(r.ref, verdict)\n"},
	{file: "raft/partition_inputs.go", old: "Release(key, noted.Progress,", new: "Release(key, plantedProgress(noted.Progress),"},
	{file: "raft/planted_sources.go", new: wrongSources},
	atStart("broker/internal/consume/failedjobs.go", "(p *Partition) keepsFailedLocked(c *consumers.Consumer) bool",
		`if consumers.Planted == "drop-failed-jobs" { return false }`),
	// The outputs learn that failed jobs have ended, and forget their results.
	{file: "internal/consumers/planted.go", new: "package consumers\nimport \"os\"\nvar Planted = os.Getenv(\"PLANTED\")\n"},
	atStart("internal/consumers/failedjobs.go", "(c *Consumer) Carried() uint64", `if Planted == "seek-forgets-results" { return 0 }`),
	{file: "internal/consumers/ended.go", old: "kept := c.jobs.kept", new: `kept := c.jobs.kept; if Planted == "finish-failed-jobs" { kept = nil }`},
}

const confirmEarly = `package consume

import "github.com/tidewire/tidewire/storage"

func confirmEarly(all []settlement) (rest []settlement) {
	for _, s := range all {
		queue := s.member.group.queue != nil
		if storage.Planted == "confirm-acks-early" && queue || storage.Planted == "confirm-commits-early" && !queue {
			s.member.Client.Settled(s.count)
		} else {
			rest = append(rest, s)
		}
	}
	return rest
}
`

const wrongSources = `package raft

import (
	"github.com/tidewire/tidewire/internal/record/offsets"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/storage"
)

func plantedVerdict(ref *sources.Ref, v sources.Verdict) sources.Verdict {
	switch {
	case storage.Planted == "false-duplicate" && v == sources.Unknown: // the partition does not ask the input
		return sources.Finished
	case storage.Planted == "repeat-imported-lines" && v == sources.Stored && ref.IsImport():
		return sources.New
	}
	return v
}

func plantedProgress(p sources.Progress) sources.Progress {
	switch storage.Planted {
	case "release-pins-early":
		p.Ended = offsets.Set{{End: 1 << 62}}
	case "release-no-pins":
		p.Ended = nil
	}
	return p
}
`

const ackEarly = `package raft

func (p *Partition) ackEarlyLocked(o *outgoing) {
	offset := o.end - storageOffset(o.records)
	for i, pend := range o.pendings {
		pend.Offset, pend.Term, pend.Quorum, pend.Voters = offset, o.term, 2, 3
		offset += storageOffset(uint64(pend.Count))
		o.pendings[i] = &Pending{Count: pend.Count, sum: pend.sum, Owner: "acked"}
		p.answers = append(p.answers, pend)
	}
	p.answerLocked()
}

func notAcked(all []*Pending) (rest []*Pending) {
	for _, pend := range all {
		if pend.Owner != "acked" {
			rest = append(rest, pend)
		}
	}
	return rest
}
`

// findPlanted proves the checks: it fails unless a seed finds each planted fault.
func findPlanted(ctx context.Context) error {
	j := seedJob
	j.dir = buildDir + "/planted"
	if err := build(ctx, j.dir, plantedEdits, []job{j}); err != nil {
		return err
	}
	var missed error
faults:
	for _, fault := range planted {
		j.env = []string{"PLANTED=" + fault.name}
		for r := range runParallel(ctx, withSeeds([]job{j}, 1, plantedSeeds, strings.Fields(fault.args))) {
			if found := fault.failure.FindString(r.output); r.err != nil && found != "" {
				fmt.Printf("%s: seed %d finds it: %s\n", fault.name, r.seed, found)
				continue faults
			}
		}
		missed = errors.Join(missed, fmt.Errorf("%s: none of %d seeds finds it", fault.name, plantedSeeds))
	}
	return missed
}
