package mirror

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/grpc"

	client "github.com/tidewire/tidewire/client/go"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Relation says how the streams with the same name at the source and at the target are related.
type Relation int

// The relations. "The source" and "the target" stand for the stream in that cluster.
const (
	Unrelated  Relation = iota // the target is another stream, or the mirror of another one
	Missing                    // the target does not exist
	Following                  // the target is the standby of the source
	Promoted                   // the target was the standby of the source, and was promoted
	Superseded                 // the source was the standby of the target, and was promoted
	Adoptable                  // the target is a mirror of the source, but no standby
	Discarded                  // a failback has saved the target's records, and has not deleted it yet
	Reversed                   // the source is a mirror of a stream in the target's cluster
	Orphaned                   // the target is a standby whose source was deleted
	TargetOnly                 // the source does not exist
)

// discarded is the prefix of the origin of a stream that is Discarded.
const discarded = "to be replaced by "

// Pair has the streams with the same name in both clusters. One of the two may be nil.
type Pair struct {
	Name           string
	Source, Target *adminv1.Stream
	Relation       Relation
}

// clusterOrigin returns the prefix that the origins of all streams in this cluster share.
func (c *Cluster) clusterOrigin() string {
	return fmt.Sprintf("cluster %x, ", c.Client.Server().Cluster)
}

// originOf returns the string that identifies a stream across clusters. cluster is a result of clusterOrigin.
func originOf(cluster string, st *adminv1.Stream) string {
	return fmt.Sprintf("%sstream %d of %d", cluster, st.Id, st.CreateTime.AsTime().UnixMilli())
}

// generationOf counts the promotions in the history of a stream.
func generationOf(st *adminv1.Stream) uint64 {
	return max(st.Fork.GetGeneration(), st.Mirror.GetGeneration())
}

// relate decides the Relation. from and to are results of clusterOrigin. After a round trip, each stream has a fork that
// names the other, so only the generations tell which one has taken over.
func relate(from, to string, source, target *adminv1.Stream) Relation {
	switch {
	case source == nil && target.Mirror.GetStandby() && strings.HasPrefix(target.Mirror.Origin, from):
		return Orphaned
	case source == nil:
		return TargetOnly
	case target != nil &&
		target.Fork.GetOrigin() == originOf(from, source) &&
		generationOf(target) > generationOf(source):
		return Promoted
	case strings.HasPrefix(strings.TrimPrefix(source.Mirror.GetOrigin(), discarded), to):
		return Reversed
	case target == nil:
		return Missing
	case target.Mirror.GetOrigin() == discarded+originOf(from, source):
		return Discarded
	case target.Mirror.GetOrigin() == originOf(from, source) && target.Mirror.Standby:
		return Following
	case target.Mirror.GetOrigin() == originOf(from, source):
		return Adoptable
	case !target.Restoring &&
		source.Fork.GetOrigin() == originOf(to, target) &&
		generationOf(source) > generationOf(target):
		return Superseded
	}
	return Unrelated
}

// obstacle returns why the target's stream does not follow the source's, or nil.
func (p *Pair) obstacle() error {
	switch p.Relation {
	case Unrelated:
		if p.Target.Mirror != nil {
			return fmt.Errorf("%w, or the target mirrors another source (%s): "+
				"promote the stream at the target, or delete it there", ErrAnew, p.Target.Mirror.Source)
		}
		return fmt.Errorf("%w, and may have the only copy of its records: "+
			"leave it out with --streams, or save them and delete it", ErrNoMirror)
	case Superseded, Adoptable:
		return fmt.Errorf("%w: it becomes a standby only after a confirmation, so run `tidewire mirror` for it again",
			ErrNoMirror)
	}
	return nil
}

var errReversed = errors.New(
	"the source is a mirror of the target, and there is no mirror in both directions: swap --from and --to")

// CheckPatterns returns an error if a pattern for the names of streams is malformed.
func CheckPatterns(patterns []string) error {
	for _, pattern := range patterns {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return fmt.Errorf("%q is no pattern: write names of streams, in which * stands for any text", pattern)
		}
	}
	return nil
}

// survey is a snapshot of the chosen streams in both clusters.
type survey struct {
	began time.Time
	pairs []*Pair // by name
	// fromLeaders has the offsets that the source's leaders report, by stream. It may be empty: see askLeaders.
	fromLeaders map[string]*client.Stream
	partial     bool // the user may not see all streams of the source
}

// with returns the pairs that have one of these relations.
func (v *survey) with(relations ...Relation) []*Pair {
	return slices.DeleteFunc(slices.Clone(v.pairs), func(p *Pair) bool { return !slices.Contains(relations, p.Relation) })
}

func namesOf(pairs []*Pair) (names []string) {
	for _, p := range pairs {
		names = append(names, p.Name)
	}
	return names
}

// survey lists the chosen streams of both clusters. The result includes every stream and every record that the
// source had when the call began.
func (s *Standby) survey(ctx context.Context) (*survey, error) {
	v := &survey{began: time.Now()}
	var sources, targets listing
	var asking errgroup.Group
	asking.Go(func() (err error) {
		// The target comes first. Otherwise a new stream that another process has mirrored meanwhile would seem deleted.
		targets, err = s.Target.list(ctx, s.chooses)
		if err != nil {
			return atTarget(err)
		}
		sources, err = s.Source.list(ctx, s.chooses)
		return atSource(err)
	})
	asking.Go(func() error {
		v.fromLeaders = s.askLeaders(ctx)
		return nil
	})
	if err := asking.Wait(); err != nil {
		return nil, err
	}
	// A stream that is being restored from a backup has no certain records yet.
	maps.DeleteFunc(sources.all, func(_ string, st *adminv1.Stream) bool { return st.Restoring && st.Mirror == nil })
	from := s.Source.clusterOrigin()
	to := s.Target.clusterOrigin()
	names := slices.Sorted(slices.Values(slices.Concat(sources.names(), targets.names())))
	for _, name := range slices.Compact(names) {
		source, target := sources.all[name], targets.all[name]
		v.pairs = append(v.pairs, &Pair{
			Name:     name,
			Source:   source,
			Target:   target,
			Relation: relate(from, to, source, target),
		})
	}
	v.partial = sources.partial
	return v, nil
}

// askLeaders fetches the offsets of all streams of the source, with one request to each node. That needs the
// permission to read all subjects. If it fails, each stream's mirror asks for its own offsets.
func (s *Standby) askLeaders(ctx context.Context) map[string]*client.Stream {
	if s.cannotReadAll.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, registerTime)
	defer cancel()
	all, err := s.Source.Client.StreamsMatching(ctx, ">")
	s.cannotReadAll.Store(errors.Is(err, client.ErrDenied))
	fromLeaders := make(map[string]*client.Stream)
	for i := range all {
		fromLeaders[all[i].Name] = &all[i]
	}
	return fromLeaders
}

// chooses reports whether a stream's name matches one of the patterns.
func (s *Standby) chooses(name string) bool {
	return slices.ContainsFunc(s.Patterns, func(pattern string) bool {
		matches, _ := path.Match(pattern, name) // see CheckPatterns
		return matches
	})
}

// listing has some streams of a cluster, by name.
type listing struct {
	all        map[string]*adminv1.Stream
	unmirrored map[string]string // see adminv1.ListStreamsResponse
	partial    bool
}

func (l *listing) names() []string { return slices.Sorted(maps.Keys(l.all)) }

// list returns the chosen streams, as a majority has confirmed them.
func (c *Cluster) list(ctx context.Context, chooses func(string) bool) (listing, error) {
	l := listing{all: make(map[string]*adminv1.Stream), unmirrored: make(map[string]string)}
	request := &adminv1.ListStreamsRequest{PageSize: 1000, Confirmed: true}
	for {
		page, err := adminv1.NewStreamServiceClient(c.Admin).ListStreams(ctx, request,
			grpc.MaxCallRecvMsgSize(math.MaxInt32))
		if err != nil {
			return listing{}, err
		}
		for _, st := range page.Streams {
			if chooses(st.Name) {
				l.all[st.Name] = st
			}
		}
		for name, why := range page.Unmirrored {
			if chooses(name) {
				l.unmirrored[name] = why
			}
		}
		l.partial = l.partial || page.Partial
		request.PageToken = page.NextPageToken
		if request.PageToken == "" {
			return l, nil
		}
	}
}
