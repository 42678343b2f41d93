package imports

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/proto/wire"
)

// Stream is what a run needs of a client.ImportStream. Values for the same stream are equal.
type Stream interface {
	comparable
	remote
}

type remote interface {
	Name() string
	Subjects() []string
	Partitions() uint32
	Import(ctx context.Context, partition uint32, source wire.Source) (client.Imported, error)
	Finish(
		ctx context.Context, partition uint32, source wire.Source, progress client.ImportProgress,
	) (client.ImportProgress, error)
}

// stream is the import in one stream.
type stream struct {
	remote
	index  int // in Run.streams
	source wire.Source

	// Run.mu guards these.
	plan plan
	due  map[uint32]mark // by partition: its next checkpoint
}

// parallelRequests is how many requests about an import are in flight at most.
const parallelRequests = 16

// request calls do for 0 to n-1, each with the timeout. It stops at the first error, and returns that.
func (o *Options) request(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	requests, running := errgroup.WithContext(ctx)
	requests.SetLimit(parallelRequests)
	for i := 0; i < n && running.Err() == nil; i++ {
		requests.Go(func() error {
			limited, stop := context.WithTimeout(running, o.Timeout)
			defer stop()
			return do(limited, i)
		})
	}
	err := requests.Wait()
	return cmp.Or(context.Cause(ctx), err)
}

// read returns what each partition has of the import. It asks all, because any may have another input under the id.
func (s *stream) read(ctx context.Context, o *Options) ([]client.Imported, error) {
	all := make([]client.Imported, s.Partitions())
	return all, o.request(ctx, len(all), func(ctx context.Context, i int) (err error) {
		all[i], err = s.Import(ctx, uint32(i), s.source)
		return err
	})
}

// claim reserves the id in the whole stream: either for the inputs with one subject each, or for the inputs with many
// that begin with the subject of the source. line is the first line. Without a claim, a run would notice another input
// only at the first line whose id is taken, after it has stored the earlier ones.
//
// The claim is an import of its own in partition 0, whose subject depends only on the stream. A user who may not publish
// that subject goes without.
func (s *stream) claim(ctx context.Context, o *Options, line uint64) error {
	filters := s.Subjects()
	if len(filters) == 0 {
		return nil
	}
	wild := slices.DeleteFunc(slices.Clone(filters), func(f string) bool { return wire.ValidSubject(f) == nil })
	if len(wild) > 0 { // ACLs usually have wildcards too
		filters = wild
	}
	tokens := strings.Split(slices.Min(filters), ".")
	for i, token := range tokens {
		if wire.ValidSubject(token) != nil {
			tokens[i] = "_"
		}
	}
	source := wire.Source{Import: wire.IDOf("claim " + o.ID), Subject: strings.Join(tokens, ".")}
	var owner wire.ID
	if o.ManySubjects {
		owner = wire.IDOf(s.source.Subject)
	}
	return o.request(ctx, 1, func(ctx context.Context, _ int) error {
		has, err := s.Finish(ctx, 0, source, client.ImportProgress{Finished: 1, Digest: owner[:]})
		refusal, _ := errors.AsType[*client.Error](err)
		switch {
		case errors.Is(err, client.ErrDenied), refusal != nil && refusal.Code == wire.CodeSubjectMismatch:
			return nil
		case err == nil && !bytes.Equal(has.Digest, owner[:]):
			return &ConflictError{Difference: DiffersUpTo, Line: line}
		}
		return err
	})
}
