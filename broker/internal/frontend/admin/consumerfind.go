package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/catalog/definitions"
	"github.com/tidewire/tidewire/internal/interop/importnames"
	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// purpose says whether a caller wants to view a consumer or to change it. The two need different permissions.
type purpose int

const (
	toView purpose = iota
	toChange
)

// requiredScope returns the part of a consumer's scope for which the caller needs permissions.
func (use purpose) requiredScope(has scope.Consumer) *scope.Consumer {
	if use == toView {
		return new(has.ToLook())
	}
	return &has
}

// find returns the consumers with a name that the caller may use. stream is the one that the request names, if any; see
// notFound.
func (s *Server) find(ctx context.Context, name, stream string, use purpose) (*consumerSet, error) {
	if err := wire.ValidConsumerName(name); name == "" {
		return nil, badField("consumer", "%v", err)
	} else if err != nil {
		return nil, badField("consumer", "%v. A Kafka group with this id has the name %s", err, importnames.GroupName(name))
	}
	staleCatalogErr := s.engine.ConfirmCatalog(ctx)
	page := s.consumers.Page(ctx, api.ConsumerRange{Name: name})
	n := &consumerSet{name: name, states: page.States, silent: page.Silent}
	state := page.Catalog
	may := s.rightsOf(calls.Caller(ctx))
	if n.empty() && state.Consumers.Named(name) == nil {
		return nil, cmp.Or(staleCatalogErr, s.notFound(ctx, name, stream, n.silent))
	}
	n.defined, n.states = filterPermitted(state, name, n.states, may, use)
	if n.empty() { // the error names no subject, because the caller may not know of the stream
		denied := &auth.DeniedError{
			Identity: calls.Caller(ctx).String(),
			Action:   scope.SeeConsumer,
			Resource: name,
			Advice:   "it needs the permission read on all that the consumer reads",
		}
		if use == toChange {
			denied.Action = "change the consumer"
			denied.Advice = denied.Advice + " and the permission publish on all that it writes"
		}
		denied.Advice += ", which an administrator can give with `tidewire acl allow`"
		return nil, denied
	}
	slices.SortFunc(n.states, byPartition)
	// If the catalog may be out of date, an answer must not look complete, and the catalog cannot be changed.
	looksComplete := len(n.unansweredPartitions()) == 0
	changesCatalog := use == toChange && len(n.defined) > 0
	needsMajority := looksComplete || changesCatalog
	if staleCatalogErr != nil && needsMajority {
		return nil, staleCatalogErr
	}
	return n, nil
}

// findOne returns exactly one consumer that the caller may change, or an error. stream chooses among consumers with the
// same name, and may be empty if there is only one. All partitions of a local consumer must answer.
func (s *Server) findOne(ctx context.Context, name, stream string) (*consumerSet, error) {
	n, err := s.find(ctx, name, stream, toChange)
	if err != nil {
		return nil, err
	}
	candidates := slices.DeleteFunc(n.withStreams().split(), func(one *consumerSet) bool {
		return stream != "" && one.inStream(s.state().Stream(stream)).empty()
	})
	streams := prose.SomeNames(n.describe(withoutPartitions).Streams)
	switch {
	case len(candidates) == 0:
		return nil, badField("stream", "the consumer does not read this stream: it reads %s", cmp.Or(streams, "none"))
	case len(candidates) > 1 && streams == "":
		return nil, badField("consumer", "%d consumers have this name, and none has a stream: "+
			"remove all but one with `tidewire consumer rm --id`", len(candidates))
	case len(candidates) > 1:
		return nil, badField("stream",
			"%d consumers have this name: choose one by a stream that it reads (%s)", len(candidates), streams)
	}
	return candidates[0], s.requireAllAnswer(ctx, candidates[0].local())
}

// notFound returns the error for a consumer that no partition has reported. It is retriable if a silent partition may
// have the consumer. If stream is not empty, only its partitions count.
func (s *Server) notFound(ctx context.Context, name, stream string, silent []api.SilentPartition) error {
	sees := s.streamVisibility(ctx)
	silent = slices.DeleteFunc(silent, func(p api.SilentPartition) bool {
		elsewhere := stream != "" && p.Stream.Name != stream && sees(p.Stream)
		return elsewhere || !mayHaveLocally(s.state(), p.Stream, name)
	})
	return cmp.Or[error](errSilent("consumer "+name+" may be in partitions that do not answer", silent, sees),
		&failure{
			id:      explain.UnknownConsumer,
			reason:  "UNKNOWN_CONSUMER",
			code:    codes.NotFound,
			message: "there is no consumer " + name,
		})
}

// mayHaveLocally reports whether the partitions of a stream may have a consumer that the catalog does not define.
func mayHaveLocally(state *catalog.State, st *catalog.Stream, name string) bool {
	// Until the partitions of an unsurveyed or restored stream have reported their consumers, the catalog may lack some.
	hasCopies := state.Consumers.Unsurveyed[st.ID] || st.Restoring
	ofNATS := len(st.Partitions) == 1 && strings.Contains(name, ".")
	ofRedrive := strings.HasSuffix(name, api.RedriveSuffix)
	ofKafka := state.KafkaGroups[name] != nil
	return hasCopies || ofNATS || ofRedrive || ofKafka
}

// rightsOf returns a function that checks the permissions of a client.
func (s *Server) rightsOf(id *auth.Identity) scope.Rights {
	return func(action auth.Action, resource string, subjects ...string) error {
		return s.checkPermission(id, action, resource, subjects...)
	}
}

// filterPermitted returns the catalog's consumers with this name that a client may use. It also returns states without
// the streams in which the client is refused in any partition.
func filterPermitted(state *catalog.State, name string, states []api.ConsumerState, may scope.Rights, use purpose) (
	defined []*definitions.Consumer, _ []api.ConsumerState) {
	answers := make(map[string]bool) // by scope, so that a refusal is audited once
	allowed := func(has scope.Consumer) bool {
		key := fmt.Sprintf("%q", *use.requiredScope(has))
		if _, asked := answers[key]; !asked {
			answers[key] = scope.Authorize(may, name, use.requiredScope(has), nil) == nil
		}
		return answers[key]
	}
	defined = slices.DeleteFunc(slices.Clone(state.Consumers.Named(name)), func(c *definitions.Consumer) bool {
		return !allowed(scope.Consumer{Reads: c.Config.Filters, DeadLetter: c.Config.DeadLetter})
	})
	refused := make(map[uint64]bool) // by stream
	for i := range states {
		if !allowed(states[i].Scope()) {
			refused[states[i].Stream.ID] = true
		}
	}
	return defined, slices.DeleteFunc(states, func(c api.ConsumerState) bool { return refused[c.Stream.ID] })
}

// requireAllAnswer returns an error if partitions may have the consumer, but do not answer.
func (s *Server) requireAllAnswer(ctx context.Context, n *consumerSet) error {
	return errSilent("nothing was changed, because these partitions do not answer", n.unansweredPartitions(),
		s.streamVisibility(ctx))
}

// errSilent returns a retriable error that names the silent partitions that the caller may see, or nil if there are
// none.
func errSilent(text string, silent []api.SilentPartition, sees func(*catalog.Stream) bool) error {
	var missing []string
	for _, p := range silent {
		name := "one of a stream that you may not see"
		if sees(p.Stream) {
			name = fmt.Sprintf("%s/%d", p.Stream.Name, p.Partition)
		}
		missing = append(missing, name)
	}
	missing = slices.Compact(missing)
	if len(missing) == 0 {
		return nil
	}
	const maxNamed = 5
	more := ""
	if len(missing) > maxNamed {
		more = fmt.Sprintf(" and %d more", len(missing)-maxNamed)
		missing = missing[:maxNamed]
	}
	return &wire.Error{
		Code:       wire.CodeNotLeader,
		Bits:       wire.ErrorRetriable,
		RetryAfter: time.Second,
		Message:    text + ": " + strings.Join(missing, ", ") + more,
	}
}
