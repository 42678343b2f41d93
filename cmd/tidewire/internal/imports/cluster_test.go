package imports

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/sources"
	"github.com/tidewire/tidewire/proto/wire"
)

// cluster has the tables of real partitions, and no id window. A line is "SUBJECT KEY VALUE", and the first token of
// the subject names the stream. A partition refuses the value "bad".
type cluster struct {
	t       *testing.T
	mu      sync.Mutex
	streams map[string]*fakeStream
	sent    int // lines
	writes  int // lines and checkpoints
	killAt  int // the write that is the last to arrive, and gets no answer; 0: none
	maxPins int // that a partition has had

	finishErr error // of each checkpoint
}

type fakeStream struct {
	*cluster
	name       string
	partitions []*partition
}

type partition struct {
	table sources.Table
	lines []string
}

var (
	errKilled  = errors.New("killed")
	errRefused = errors.New("refused")
)

func newCluster(t *testing.T, partitions int, streams ...string) *cluster {
	c := &cluster{t: t, streams: make(map[string]*fakeStream)}
	for _, name := range streams {
		c.create(name, partitions)
	}
	return c
}

func (c *cluster) create(name string, partitions int) {
	c.streams[name] = &fakeStream{cluster: c, name: name}
	c.streams[name].grow(partitions)
}

func (s *fakeStream) grow(partitions int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for len(s.partitions) < partitions {
		s.partitions = append(s.partitions, &partition{})
	}
}

// backUp returns a function that takes the partition back to its current state.
func (p *partition) backUp(t *testing.T) (restore func()) {
	all := p.table.Save()
	records := len(p.lines)
	return func() {
		*p = partition{lines: p.lines[:records]}
		for _, saved := range all {
			if err := p.table.Apply(sources.Restore(saved, uint64(records), 1)); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func (p *partition) loseAll() { *p = partition{} }

func keyOf(s wire.Source) sources.Key {
	return sources.Key{Import: wire.IDOf(string(s.Import[:]) + s.Subject)}
}

func (s *fakeStream) Name() string       { return s.name }
func (s *fakeStream) Subjects() []string { return []string{s.name, s.name + ".>"} }

func (s *fakeStream) Partitions() uint32 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return uint32(len(s.partitions))
}

func (s *fakeStream) Import(_ context.Context, number uint32, source wire.Source) (client.Imported, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	has := s.partitions[number].table.Imported(keyOf(source), 0)
	return client.Imported{Finished: has.Finished, Digest: has.Digest, Unfinished: has.Records}, nil
}

// write runs apply unless the command is killed.
func (c *cluster) write(apply func() error) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writes++
	if c.killAt > 0 && c.writes > c.killAt {
		return errKilled
	}
	err := apply()
	if c.writes == c.killAt {
		return errKilled
	}
	return err
}

func (s *fakeStream) Finish(
	_ context.Context, number uint32, source wire.Source, progress client.ImportProgress,
) (now client.ImportProgress, err error) {
	if s.finishErr != nil {
		return now, s.finishErr
	}
	err = s.write(func() error {
		table := &s.partitions[number].table
		end := uint64(len(s.partitions[number].lines))
		err := table.Apply(sources.Finish(keyOf(source), progress.Finished, progress.Digest, end))
		has := table.Imported(keyOf(source), wire.MaxSequence)
		now = client.ImportProgress{Finished: has.Finished, Digest: has.Digest}
		return err
	})
	return now, err
}

func (s *fakeStream) store(number uint32, o client.Origin, text string) (duplicate bool, err error) {
	err = s.write(func() error {
		s.sent++
		p := s.partitions[number]
		ref := sources.Ref{Key: keyOf(o.Source)}
		switch verdict, _ := p.table.Check(&ref, o.Sequence, o.Tag); {
		case verdict == sources.Stored:
			duplicate = true
			return nil
		case verdict == sources.Finished:
			return client.ErrSourceFinished
		case verdict == sources.Conflict:
			return client.ErrSourceConflict
		case strings.HasSuffix(text, " bad"):
			return errRefused
		}
		marks := sources.Marks{Sources: []sources.Ref{ref}, Records: []sources.Mark{{Sequence: o.Sequence, Tag: o.Tag}}}
		p.table.Store(&marks, uint64(len(p.lines)))
		p.lines = append(p.lines, text)
		for summary := range p.table.Imports {
			s.maxPins = max(s.maxPins, summary.Unfinished)
		}
		return nil
	})
	return duplicate, err
}

// has fails unless the cluster has exactly these lines, each once.
func (c *cluster) has(lines []string) {
	c.t.Helper()
	var got []string
	for _, s := range c.streams {
		for _, p := range s.partitions {
			got = append(got, p.lines...)
		}
	}
	slices.Sort(got)
	want := slices.DeleteFunc(slices.Sorted(slices.Values(lines)), func(l string) bool { return l == "" })
	if !slices.Equal(got, want) {
		c.t.Fatalf("the cluster has %d lines, want %d:\n%.300q\n%.300q", len(got), len(want), fmt.Sprint(got), fmt.Sprint(want))
	}
}

// command is one run. Its lines arrive when it sends them, unless it holds them.
type command struct {
	*cluster
	run     *Run[*fakeStream]
	added   int
	holds   func(Line) bool
	held    []func()
	message client.Message
}

var testLimits = limits{oneByOne: 1, every: 8, interval: time.Hour, window: 32}

func (c *cluster) start() *command {
	cmd := &command{cluster: c}
	cmd.run = start(Options{ID: "id", ManySubjects: true, Timeout: time.Hour}, cmd, testLimits)
	return cmd
}

func (c *command) Stream(_ context.Context, subject string) (*fakeStream, error) {
	name, _, _ := strings.Cut(subject, ".")
	return c.streams[name], nil
}

func (c *command) Parse(number int, text []byte) (*client.Message, error) {
	fields := strings.Fields(string(text))
	c.message = client.Message{Subject: fields[0], Key: []byte(fields[1]), ID: LineID("id", number)}
	return &c.message, nil
}

func (c *command) Send(_ context.Context, to *fakeStream, number uint32, line Line, ticket Ticket) error {
	origin := *line.Message.Origin
	text := string(line.Text)
	arrive := func() {
		duplicate, err := to.store(number, origin, text)
		c.run.Answer(ticket, client.Ack{Duplicate: duplicate}, err)
	}
	if c.holds != nil && c.holds(line) {
		c.held = append(c.held, arrive)
	} else {
		arrive()
	}
	return nil
}

// Fetch is refused: a run needs it only for the ids, which this cluster lacks.
func (c *command) Fetch(context.Context, *fakeStream, uint32, uint64) ([]client.Record, error) {
	return nil, client.ErrDenied
}

func (c *command) Skip(Line) {}

func (c *command) add(lines []string) error {
	for _, text := range lines {
		c.added++
		if text == "" {
			continue
		}
		m, _ := c.Parse(c.added, []byte(text))
		if err := c.run.Add(c.t.Context(), Line{Number: c.added, Text: []byte(text), Message: m}); err != nil {
			return err
		}
	}
	return nil
}

// finish adds the last lines, and ends the run.
func (c *command) finish(lines []string) error {
	defer c.run.Close(c.t.Context())
	err := c.add(lines)
	for _, arrive := range c.held {
		arrive()
	}
	if err != nil {
		return err
	}
	return c.run.End(c.t.Context())
}

// pub runs an import that must succeed, and returns how many lines it has sent.
func (c *cluster) pub(lines []string) int {
	c.t.Helper()
	before := c.sent
	if err := c.start().finish(lines); err != nil {
		c.t.Fatal(err)
	}
	return c.sent - before
}

// killed runs an import that is killed at one of its writes.
func (c *cluster) killed(lines []string, write int) {
	c.t.Helper()
	c.killAt = c.writes + write
	if err := c.start().finish(lines); err != nil && !errors.Is(err, errKilled) {
		c.t.Fatal(err)
	}
	c.killAt = 0
}

// refuses fails unless the input gets this conflict, and nothing of it is sent.
func (c *cluster) refuses(lines []string, want ConflictError) {
	c.t.Helper()
	before := c.sent
	err := c.start().finish(lines)
	if got, _ := errors.AsType[*ConflictError](err); got == nil || *got != want || c.sent != before {
		c.t.Fatalf("%v, and %d lines were sent; want %v", err, c.sent-before, &want)
	}
}

// input returns different lines with many keys, for the subjects in turn.
func input(n int, subjects ...string) (lines []string) {
	for i := range n {
		lines = append(lines, fmt.Sprintf("%s k%d v%d", subjects[i%len(subjects)], i*7%23, i+1))
	}
	return lines
}

// changed returns the lines with another value in one of them.
func changed(lines []string, number int, value string) []string {
	lines = slices.Clone(lines)
	old := lines[number-1]
	lines[number-1] = old[:strings.LastIndexByte(old, ' ')+1] + value
	return lines
}
