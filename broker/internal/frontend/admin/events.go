package admin

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/observe/steps"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/diagnose"
	"github.com/tidewire/tidewire/internal/timeline"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// ListEvents implements adminv1.EventServiceServer.
func (s *Server) ListEvents(ctx context.Context, r *adminv1.ListEventsRequest) (*adminv1.ListEventsResponse, error) {
	out := &adminv1.ListEventsResponse{Time: timestamppb.Now()}
	v := s.viewerOf(ctx)
	wanted, err := s.eventFilter(v, r)
	if err != nil {
		return nil, err
	}
	out.UnansweredNodes = s.recorder.Exchange(ctx)
	size := min(int(r.PageSize), maxPage)
	if size == 0 {
		size = defaultEvents
	}
	lastToken := ""
	for _, e := range slices.Backward(s.eventsFor(ctx, v)) {
		token := pageTokenAfter(&e)
		afterToken := r.PageToken == "" || token < r.PageToken
		if afterToken && wanted(&e) {
			if len(out.Events) == size {
				out.NextPageToken = lastToken
				break
			}
			out.Events = append(out.Events, eventToProto(&e))
			lastToken = token
		}
	}
	return out, nil
}

const defaultEvents = 100

// pageTokenAfter returns the token of the page that follows an event. Tokens sort in the same order as their events.
func pageTokenAfter(e *timeline.Event) string {
	return fmt.Sprintf("%s%016d.%x", pageTokenPrefix, max(e.Time.UnixMilli(), 0), e.ID)
}

const pageTokenPrefix = "event."

// eventFilter validates a request, and returns a function that reports whether an event matches it.
func (s *Server) eventFilter(v *viewer, r *adminv1.ListEventsRequest) (func(*timeline.Event) bool, error) {
	for _, given := range r.Kinds {
		if !timeline.IsKind(given) {
			return nil, badField("kinds", "%.40q is none of %s", given, strings.Join(timeline.Kinds(), ", "))
		}
	}
	switch {
	case r.Since != nil && r.Since.CheckValid() != nil:
		return nil, badField("since", "is not a valid time")
	case r.Until != nil && r.Until.CheckValid() != nil:
		return nil, badField("until", "is not a valid time")
	case r.Since != nil && r.Until != nil && !r.Since.AsTime().Before(r.Until.AsTime()):
		return nil, badField("until", "is not after since")
	case r.PageToken != "" && !strings.HasPrefix(r.PageToken, pageTokenPrefix):
		return nil, badField("page_token", "is not from an answer of this call")
	}
	var scopes []*timeline.Scope
	if r.Stream != "" {
		scope := s.scopeOf(v, func(st *catalog.Stream) bool { return st.Name == r.Stream })
		scope.Streams = append(scope.Streams, timeline.Stream{Name: r.Stream}) // it may be deleted
		scopes = append(scopes, scope)
	}
	if r.Consumer != "" {
		scope := s.scopeOf(v, func(st *catalog.Stream) bool {
			return v.catalog.Consumers.Reading(r.Consumer, st.ForConsumers()) != nil && v.seesConsumer(st, r.Consumer)
		})
		scope.Consumer = r.Consumer
		scopes = append(scopes, scope)
	}
	return func(e *timeline.Event) bool {
		inTime := (r.Since == nil || !e.Time.Before(r.Since.AsTime())) &&
			(r.Until == nil || e.Time.Before(r.Until.AsTime()))
		ofKind := len(r.Kinds) == 0 || slices.ContainsFunc(r.Kinds, e.Kind.Is)
		isWantedChange := !r.ChangesOnly || e.Kind.IsChange()
		ofNode := r.Node == 0 || e.HasNode(r.Node)
		return inTime && ofKind && isWantedChange && ofNode &&
			!slices.ContainsFunc(scopes, func(scope *timeline.Scope) bool { return !scope.Has(e) })
	}, nil
}

// scopeOf returns the timeline scope of the wanted streams that the viewer may see.
func (s *Server) scopeOf(v *viewer, wanted func(*catalog.Stream) bool) *timeline.Scope {
	streams := filter(filter(v.catalog.Living(), wanted), v.sees)
	uses := s.permissionChecker(v.catalog)
	scope := &timeline.Scope{UsedBy: func(holder string) bool {
		return slices.ContainsFunc(streams, func(st *catalog.Stream) bool { return uses(holder, st.ID) })
	}}
	for _, st := range streams {
		scope.Streams = append(scope.Streams, timeline.Stream{ID: st.ID, Name: st.Name})
		scope.Subjects = append(scope.Subjects, st.AllSubjects()...)
	}
	return scope
}

// permissionChecker returns a function that reports whether a client, or a member of a role, has a permission for a
// stream.
func (s *Server) permissionChecker(state *catalog.State) func(holder string, stream uint64) bool {
	known := make(map[string][]func(*catalog.Stream) bool)
	return func(holder string, stream uint64) bool {
		if known[holder] == nil {
			for _, name := range auth.Holders(state.CurrentAccess().Rules, holder) {
				known[holder] = append(known[holder], s.guard.Sees(&auth.Identity{Name: name}))
			}
		}
		st := state.Streams[stream]
		return st != nil && slices.ContainsFunc(known[holder],
			func(sees func(*catalog.Stream) bool) bool { return sees(st) })
	}
}

// eventsFor returns the events that the viewer may see, oldest first. An event with an unlisted topic is hidden.
func (s *Server) eventsFor(ctx context.Context, v *viewer) (shown []timeline.Event) {
	caller := s.engineFor(ctx)
	seesAccess := caller.Could(auth.DescribeAccess, "")
	seesConfig := caller.Could(auth.DescribeConfig, "")
	readsAll := v.mayListFilters([]string{">"})
	seesStream := func(stream timeline.Stream) bool {
		if st := v.catalog.Streams[stream.ID]; st != nil {
			return v.sees(st)
		}
		return readsAll // nobody knows the subjects of a purged stream
	}
	for _, e := range s.recorder.Events() {
		streamCount := len(e.Streams)
		e.Streams = filter(e.Streams, seesStream)
		sees := false
		switch e.Kind.Topic() {
		case timeline.OfCluster, timeline.OfNode:
			sees = streamCount == len(e.Streams)
		case timeline.OfSettings:
			sees = seesConfig
		case timeline.OfLeaders:
			sees = streamCount == 0 || len(e.Streams) > 0
			if streamCount != len(e.Streams) {
				e.Detail = "of some partitions"
			}
		case timeline.OfStream:
			sees = len(e.Streams) > 0
		case timeline.OfConsumer:
			sees = len(e.Filters) > 0 && v.mayListFilters(e.Filters)
		case timeline.OfQuota:
			sees = v.seesQuota(diagnose.Reached{Who: e.Holder})
		case timeline.OfAccess:
			sees = seesAccess
		case timeline.OfClient:
			sees = v.seesUser(e.Client.User)
		}
		if e.User != actor.Autopilot && !v.seesUser(e.User) {
			e.User = ""
		}
		if sees {
			shown = append(shown, e)
		}
	}
	return shown
}

func eventToProto(e *timeline.Event) *adminv1.Event {
	out := &adminv1.Event{
		Time:     timestamppb.New(e.Time),
		Kind:     string(e.Kind),
		About:    e.About(),
		User:     e.User,
		Text:     e.Text(),
		IsChange: e.Kind.IsChange(),
		Undo:     e.UndoCommand(),
	}
	for _, c := range e.Changes {
		out.Changes = append(out.Changes, &adminv1.FieldChange{Field: c.Field, Before: c.Before, After: c.After})
	}
	for _, st := range e.Streams {
		out.Streams = append(out.Streams, st.Name)
	}
	return out
}

// addEvidence adds to a report what may explain it: lasting changes in the metrics, and recent events.
func (s *Server) addEvidence(ctx context.Context, v *viewer, l *clusterView, t diagnose.Target, r *diagnose.Report) {
	ev := steps.Evidence{
		Snapshot: l.Snapshot,
		Steps:    s.observer.Steps(ctx),
		Events:   s.eventsFor(ctx, v),
		Uses:     s.permissionChecker(v.catalog),
	}
	ev.Explain(r, t)
}

// recordEvent adds a timeline event for a call whose change is not in the catalog.
func (s *Server) recordEvent(ctx context.Context, e timeline.Event) {
	e.User = actor.Of(ctx)
	s.env.Timeline.Add(e)
}
