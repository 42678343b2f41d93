package streams

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/streamops"
	"github.com/tidewire/tidewire/internal/pacing/backoff"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// eraseFlags has the flags of stream purge that select records to erase from a live stream.
type eraseFlags struct {
	subject, key, before string
	partition            uint64
	dryRun               bool
}

func (e *eraseFlags) flags(c *cobra.Command) {
	f := c.Flags()
	f.StringVar(&e.subject, "subject", "", "only erase records whose subject matches `FILTER`")
	f.StringVar(&e.key, "key", "", "only erase records with this `KEY`")
	f.StringVar(&e.before, "before", "", "only erase records before `WHERE`: an offset, a time, an age, or next for all")
	f.Uint64Var(&e.partition, "partition", 0, "only erase records of partition `N`")
	f.BoolVar(&e.dryRun, "dry-run", false, "only say how many records this would erase")
}

// given reports whether the command is about records, and not about a deleted stream.
func (e *eraseFlags) given(c *cobra.Command) bool {
	for _, flag := range []string{"subject", "key", "before", "partition", "dry-run"} {
		if c.Flags().Changed(flag) {
			return true
		}
	}
	return false
}

// request returns the request for the flags, and a description of the selected records for messages.
func (e *eraseFlags) request(
	a *cli.App, c *cobra.Command, stream string,
) (r *adminv1.EraseRecordsRequest, words string, err error) {
	r = &adminv1.EraseRecordsRequest{Name: stream, Subject: e.subject, Key: []byte(e.key), RequestId: rand.Text()}
	var which []string
	if e.subject == "" && e.key == "" && e.before == "" {
		return nil, "", errors.New("say which records to erase: give --subject, --key or --before")
	}
	if e.subject != "" {
		a.WarnOfComma(e.subject, cli.UseWildcard)
		which = append(which, "subject "+e.subject)
	}
	if e.key != "" {
		which = append(which, "key "+shortened(e.key))
	}
	if c.Flags().Changed("partition") {
		if e.partition > math.MaxUint32 {
			return nil, "", fmt.Errorf("there is no partition %d", e.partition)
		}
		r.Partition = new(uint32(e.partition))
		which = append(which, fmt.Sprintf("partition %d", e.partition))
	}
	if e.before != "" {
		text, err := e.setBefore(a, r)
		if err != nil {
			return nil, "", err
		}
		which = append(which, text)
	}
	return r, strings.Join(which, ", "), nil
}

// shortened returns a key as it can be shown.
func shortened(key string) string {
	if len(key) > 80 {
		key = strings.ToValidUTF8(key[:80], "") + "…"
	}
	return strconv.Quote(key)
}

// setBefore parses --before into r, and returns a description of it for messages.
func (e *eraseFlags) setBefore(a *cli.App, r *adminv1.EraseRecordsRequest) (text string, err error) {
	at, err := cli.ParsePlace("--before", "a place: give next", e.before, time.Now())
	if err != nil {
		return "", err
	}
	offset, parseErr := strconv.ParseUint(at.Word, 10, 64)
	isNumber := parseErr == nil
	atTerminal := a.Width > 0
	switch {
	case isNumber && at.Year && atTerminal:
		return "", fmt.Errorf("--before %s may be an offset or a year: write offset:%[1]s or %[1]s-01-01", at.Word)
	case isNumber:
		r.Before = &adminv1.EraseRecordsRequest_Offset{Offset: offset}
		return "before offset " + at.Word, nil
	case at.Word == "next":
		r.Before = &adminv1.EraseRecordsRequest_Next{Next: true}
		return "all that are stored now", nil
	case at.Word != "":
		return "", fmt.Errorf("--before %s is not a place: give next, an offset or a time", at.Word)
	}
	r.Before = &adminv1.EraseRecordsRequest_Time{Time: timestamppb.New(at.Since)}
	return "stored before " + at.Since.Format(time.RFC3339), nil
}

// erase counts the selected records of a live stream, asks the user, erases them, and waits until no replica has them.
func erase(cn *cli.Connection, c *cobra.Command, v *cli.View, e *eraseFlags, stream string, yes cli.Answer) error {
	a := cn.App
	failed := "no record of stream " + stream + " was erased"
	r, selection, err := e.request(a, c, stream)
	if err != nil {
		return cli.Usage(c, err)
	}
	out := purged{Name: stream}
	var found []*adminv1.Erasure
	call := func(validateOnly bool) error {
		r.ValidateOnly = validateOnly
		began := time.Now()
		for { // retry while a partition has no leader
			err := cn.Admin(c.Context(), failed, func(ctx context.Context, s adminv1.StreamServiceClient) error {
				got, err := s.EraseRecords(ctx, r)
				found = got.GetErasures()
				out.copiesJSON = toCopiesJSON(got.GetElsewhere())
				return err
			})
			p, ok := errors.AsType[*problem.Error](err)
			notLeader := ok && p.ID == explain.Wire(uint16(wire.CodeNotLeader))
			if !notLeader || time.Since(began) > cn.Timeout || c.Context().Err() != nil {
				return err
			}
			time.Sleep(erasurePause)
		}
	}
	if err := call(true /* validateOnly */); err != nil {
		return streamops.NoStream(c.Context(), cn, failed, stream, err)
	}
	for _, p := range found {
		out.Records += p.Records
		out.Bytes += p.Bytes
		out.AtLeast = out.AtLeast || !p.Complete
		out.AtMost = out.AtMost || p.AtMost
	}
	if e.dryRun {
		return v.Print(out, func() {
			fmt.Fprintf(a.Out, "this would erase %s of stream %s: %s\n", out.text(), stream, selection)
			out.write(a.Out, notReached)
		})
	}
	if out.Records > 0 || out.AtLeast {
		question := fmt.Sprintf("Erase %s of stream %s (%s)? This cannot be undone.", out.text(), stream, selection)
		if err := cn.Confirm(c, stream, question, yes); err != nil {
			return err
		}
	}
	ctx, stop := cli.Interruptible(c.Context()) // from here on, a Ctrl-C ends only the wait
	defer stop()
	// If the next call fails, only its answer may be lost, or some partitions may have begun to erase.
	failed = "the erasure in stream " + stream + " may have begun"
	if err := call(false /* validateOnly */); err != nil {
		if p, ok := errors.AsType[*problem.Error](err); ok && p.ID == explain.Wire(uint16(wire.CodeUnknownOutcome)) {
			p.Todo = "run the same command again: it erases the matching records that remain"
		}
		return err
	}
	if err := awaitErasure(ctx, cn, stream, r.RequestId); err != nil {
		out.write(a.Err, notReached)
		return err
	}
	return v.Print(out, func() {
		fmt.Fprintf(a.Out, "erased %s of stream %s from all replicas: %s\n", out.text(), stream, selection)
		out.write(a.Out, notReached)
	})
}

const notReached = "the erasure does not reach these, which may still have a copy:"

const (
	// erasurePause is how long the command waits between two looks at the erasure.
	erasurePause = 300 * time.Millisecond
	// stuckTimeout is how long the command waits for replicas that make no progress.
	stuckTimeout = 5 * time.Second
)

// awaitErasure waits until no replica has the records any more.
func awaitErasure(ctx context.Context, cn *cli.Connection, stream, id string) error {
	var mu sync.Mutex
	var now erasureState
	bar := cn.App.Progress("erasing", 0, func() (int64, string) {
		mu.Lock()
		defer mu.Unlock()
		return 0, now.progress()
	})
	defer bar.Stop()
	lastProgress := time.Now()
	for {
		next, err := fetchErasure(ctx, cn, stream, id)
		switch {
		case err == nil && next.done():
			return nil
		case ctx.Err() != nil:
			return &problem.Error{
				ID:   explain.NotErased,
				What: "interrupted: the nodes continue erasing the records of stream " + stream,
				Code: problem.ExitInterrupted,
				Todo: "to see whether all are gone, run the same command again",
			}
		case err == nil && next.changedSince(&now):
			lastProgress = time.Now()
		case err == nil && next.stuck() && time.Since(lastProgress) > stuckTimeout,
			err != nil && time.Since(lastProgress) > max(cn.Timeout, stuckTimeout):
			if err == nil {
				err = errors.New(next.reason())
			}
			return &problem.Error{
				ID:   explain.NotErased,
				What: "records of stream " + stream + " are not erased everywhere yet",
				Err:  err,
			}
		}
		if err == nil {
			mu.Lock()
			now = next
			mu.Unlock()
		}
		backoff.Sleep(ctx, erasurePause)
	}
}

// erasureState says which replicas and partitions have not completed an erasure.
type erasureState struct {
	replicas []*adminv1.ErasingReplica // those that still have the records, of all partitions
	ending   int                       // partitions whose replicas are all done, but whose leader has not ended the erasure yet
	unknown  int                       // partitions without a leader
}

func fetchErasure(ctx context.Context, cn *cli.Connection, stream, id string) (now erasureState, err error) {
	err = cn.Admin(ctx, "cannot see whether the records are erased",
		func(ctx context.Context, s adminv1.StreamServiceClient) error {
			got, err := s.ListErasures(ctx, &adminv1.ListErasuresRequest{Name: stream})
			now = erasureState{unknown: len(got.GetUnknownPartitions())}
			for _, e := range got.GetErasures() {
				if e.Id != id {
					continue
				}
				now.replicas = append(now.replicas, e.Replicas...)
				if len(e.Replicas) == 0 {
					now.ending++
				}
			}
			return err
		})
	return now, err
}

func (e *erasureState) done() bool { return len(e.replicas)+e.ending+e.unknown == 0 }

func (e *erasureState) left() (bytes uint64) {
	for _, r := range e.replicas {
		bytes += r.BytesLeft
	}
	return bytes
}

// changedSince reports whether the erasure has changed since before.
func (e *erasureState) changedSince(before *erasureState) bool {
	return len(e.replicas) != len(before.replicas) || e.left() != before.left() || e.unknown != before.unknown ||
		e.ending != before.ending
}

// stuck reports whether the erasure cannot continue by itself: each remaining replica is unreachable or reports a
// problem, and no partition is about to finish.
func (e *erasureState) stuck() bool {
	for _, r := range e.replicas {
		if r.Reachable && r.Reason == "" {
			return false
		}
	}
	return e.ending == 0
}

// reason says which replicas still have the records.
func (e *erasureState) reason() string {
	seen := make(map[string]bool)
	var all []string
	add := func(text string) {
		if !seen[text] {
			seen[text] = true
			all = append(all, text)
		}
	}
	for _, r := range e.replicas {
		switch {
		case !r.Reachable:
			add(fmt.Sprintf("node %d does not answer", r.Node))
		case r.Reason != "":
			add(fmt.Sprintf("node %d: %s", r.Node, r.Reason))
		}
	}
	if e.unknown > 0 {
		add(prose.Plural(e.unknown, "partition") + " without a leader")
	}
	return strings.Join(all, "; ")
}

func (e *erasureState) progress() string {
	nodes := make(map[uint64]bool)
	for _, r := range e.replicas {
		nodes[r.Node] = true
	}
	text := prose.Plural(len(nodes), "node") + " left"
	if left := e.left(); left > 0 {
		text += ", " + prose.Size(left) + " to look at"
	}
	if why := e.reason(); why != "" {
		text += ", " + why
	}
	return text
}
