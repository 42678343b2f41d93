package records

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/internal/config"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// partitionFlag is the value of --partition: N, or STREAM/N as `tidewire why` prints it.
type partitionFlag struct {
	text   string // empty: the flag was not given
	stream string // empty: the only stream that the filter selects
	number uint32
}

func (p *partitionFlag) String() string { return p.text }
func (p *partitionFlag) Type() string   { return "N" }

func (p *partitionFlag) Set(text string) error {
	stream, digits, named := strings.Cut(text, "/")
	if !named {
		stream = ""
		digits = text
	}
	number, err := strconv.ParseUint(digits, 10, 32)
	if err != nil || (named && stream == "") {
		return &config.ValueError{
			Text: text,
			Why:  "is not one partition",
			Todo: "write its number (3), or its stream and number (orders/3)",
		}
	}
	*p = partitionFlag{text: text, stream: stream, number: uint32(number)}
	return nil
}

// narrow returns streams with only the chosen partition. Without the flag it returns them unchanged.
func (p *partitionFlag) narrow(streams []client.Stream, filter string) ([]client.Stream, error) {
	if p.text == "" {
		return streams, nil
	}
	refuse := func(code wire.Code, todo, format string, args ...any) ([]client.Stream, error) {
		about := wire.About{Stream: p.stream, Subject: filter, Partition: p.number, HasPartition: true}
		return nil, &problem.Error{
			ID:   explain.Wire(uint16(code)),
			What: "cannot read partition " + p.text,
			Err:  cli.Concerning(fmt.Errorf(format, args...), about),
			Todo: todo,
		}
	}
	var names []string
	for i := range streams {
		names = append(names, streams[i].Name)
	}
	at := slices.Index(names, p.stream) // -1 also if the flag names no stream
	switch {
	case len(streams) == 0:
		return refuse(wire.CodeUnknownStream, "see `tidewire stream ls`", "no stream captures %s", filter)
	case p.stream != "" && at < 0:
		return refuse(wire.CodeUnknownStream, "see `tidewire stream ls`", "%s selects %s, but no stream %s",
			filter, prose.SomeNames(names), p.stream)
	case p.stream == "" && len(streams) > 1:
		return refuse(wire.CodeUnknownPart, fmt.Sprintf("name the stream, as in --partition %s/%d", names[0], p.number),
			"%s selects several streams: %s", filter, prose.SomeNames(names))
	}
	st := streams[max(at, 0)]
	if count := len(st.Partitions); int64(p.number) >= int64(count) {
		return refuse(wire.CodeUnknownPart, "see `tidewire stream show "+st.Name+"`",
			"stream %s has %s, numbered from 0", st.Name, prose.Plural(count, "partition"))
	}
	st.Partitions = st.Partitions[p.number:][:1]
	return []client.Stream{st}, nil
}

// bound is where --until ends the reading. At most one field is set; the zero value never ends it.
type bound struct {
	end  uint64    // the offset after the last one to print
	time time.Time // the latest time at which a printed record may have been stored
}

// commitGrace is how long sub keeps reading after the time of --until. A record gets its time before it is committed.
const commitGrace = time.Second

func (b bound) given() bool { return b != bound{} }

// excludes reports whether r is after the bound. All later records of its partition then are too.
func (b bound) excludes(r *client.Record) bool {
	return b.reached(r.Offset) || (!b.time.IsZero() && r.Stored().After(b.time))
}

func (b bound) reached(offset uint64) bool { return b.end > 0 && offset >= b.end }

// over reports whether the bound is a time, and no more records are expected before it.
func (b bound) over(now time.Time) bool {
	return !b.time.IsZero() && now.After(b.time.Add(commitGrace))
}

// parseUntil parses --until, and checks it against the start.
func (v *sub) parseUntil(from cli.Place, now time.Time) (bound, error) {
	until, err := cli.ParsePlace("--until", "", v.untilText, now)
	if ahead, ok := strings.CutPrefix(strings.TrimSpace(v.untilText), "+"); ok {
		var d time.Duration
		d, err = config.ParseDuration(ahead)
		if err != nil {
			return bound{}, fmt.Errorf("--until %w", err)
		}
		until = cli.Place{Since: now.Add(d)}
	}
	untilOffset, parseErr := strconv.ParseUint(until.Word, 10, 64)
	isOffset := parseErr == nil
	fromOffset, _ := strconv.ParseUint(from.Word, 10, 64)
	timeBeforeStart := until.Since.Before(from.Since) || (from.Word == "next" && until.Since.Before(now))
	switch {
	case err != nil && !errors.Is(err, cli.ErrNoPlace):
		return bound{}, err
	case !isOffset && until.Since.IsZero():
		return bound{}, fmt.Errorf("--until %q is not an offset (4711), a time (2026-01-02 15:04), "+
			"how long ago (10m) or how long from now (+10m); "+
			"--no-follow ends with the newest record", v.untilText)
	case v.last > 0:
		return bound{}, errors.New("--last counts from the newest record, so it excludes --until: give --from")
	case isOffset && untilOffset < fromOffset:
		return bound{}, fmt.Errorf("--until %d is before --from %d", untilOffset, fromOffset)
	case !isOffset && timeBeforeStart:
		return bound{}, fmt.Errorf("--until %s is before --from; a duration such as 10m means ago, "+
			"and +10m means from now", v.untilText)
	case isOffset:
		return bound{end: min(untilOffset, math.MaxUint64-1) + 1}, v.clarify("until", until)
	}
	return bound{time: until.Since}, v.clarify("until", until)
}

// clip lowers the high watermark of each partition to the bound.
func (b bound) clip(
	ctx context.Context, cn *cli.Connection, cl *client.Client, streams []client.Stream, filter string,
) error {
	if !b.given() {
		return nil
	}
	for i := range streams {
		for j := range streams[i].Partitions {
			p := &streams[i].Partitions[j]
			end := b.end
			if p.LogStart == p.HighWatermark && end == 0 { // an empty partition has no offset for a time
				continue
			}
			if end == 0 { // the bound is a time
				asking, cancel := cn.Request(ctx)
				var err error
				end, err = offsetAfter(asking, cl, streams[i].Name, p.Number, filter, b.time)
				cancel()
				if err != nil {
					return err
				}
			}
			p.HighWatermark = min(p.HighWatermark, end)
		}
	}
	return nil
}

// offsetAfter returns an offset that separates the matching records stored up to t from the later ones.
func offsetAfter(
	ctx context.Context, cl *client.Client, stream string, partition uint32, filter string, t time.Time,
) (uint64, error) {
	got, err := cl.Fetch(ctx, stream, partition, client.FromTime(t.Add(time.Millisecond)), client.Matching(filter),
		client.MaxBytes(1),
		client.Linearizable()) // a lagging replica would answer with its own end
	if e, ok := errors.AsType[*client.Error](err); ok && e.Code == wire.CodeDataLoss {
		return e.Value, nil // the lost records may be in the range, so the reading reports them
	}
	switch {
	case err != nil:
		return 0, err
	case len(got.Records) > 0:
		return got.Records[0].Offset, nil
	}
	return got.Next, nil
}

// subscribed yields the records of a subscription, up to the time of the bound if it has one.
func (b bound) subscribed(ctx context.Context, s *client.Subscription) iter.Seq2[client.Record, error] {
	if b.time.IsZero() {
		return s.All(ctx)
	}
	return func(yield func(client.Record, error) bool) {
		// pass yields a record unless it is after the bound, and reports whether to continue.
		pass := func(r client.Record, err error) bool {
			if err == nil && b.excludes(&r) {
				return true
			}
			return yield(r, err)
		}
		waiting, cancel := context.WithDeadline(ctx, b.time.Add(commitGrace))
		defer cancel()
		for r, err := range s.All(waiting) {
			if waiting.Err() != nil && errors.Is(err, context.DeadlineExceeded) {
				break
			}
			if !pass(r, err) {
				return
			}
		}
		s.CatchUp(ctx)(pass) // the records that were stored in time, but have not arrived yet
	}
}

// polled yields the records of one partition up to the bound, and waits for new ones. Unlike a subscription, a fetch
// reports the offsets that the filter skips, so the reading also ends if the last offset does not match.
func (b bound) polled(ctx context.Context, p *pager) iter.Seq2[client.Record, error] {
	return func(yield func(client.Record, error) bool) {
		for !b.reached(p.next) {
			over := b.over(time.Now())
			how := client.MaxWait(commitGrace)
			if over { // ask the leader once more, without waiting
				how = client.Linearizable()
			}
			got, more := p.fetch(ctx, yield, how)
			if !more {
				return
			}
			if got == nil {
				continue
			}
			for i := range got.Records {
				if r := &got.Records[i]; b.excludes(r) || !yield(*r, nil) {
					return
				}
			}
			p.seek(max(p.next, got.Next))
			if over && p.next >= got.HighWatermark {
				return
			}
		}
	}
}

// completePartitions completes --partition with the partitions that the filter selects.
func (v *sub) completePartitions(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	var lister cobra.Command
	v.CompleteFrom(&lister, func(st *client.Stream) (words []string) {
		if len(args) == 0 || captures(st, strings.Trim(args[0], `'"`)) {
			for _, p := range st.Partitions {
				words = append(words, fmt.Sprintf("%s/%d", st.Name, p.Number))
			}
		}
		return words
	})
	return lister.ValidArgsFunction(c, nil, typed)
}
