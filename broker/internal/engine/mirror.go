package engine

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/backup/saved"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// MirrorConsumers copies consumers of a mirror's source into one of its partitions, as far as the client has the
// permissions. Only removals are audited.
func (c *Caller) MirrorConsumers(ctx context.Context, r *adminv1.MirroredConsumers) (*adminv1.MirroredResult, error) {
	en := c.engine
	st, err := c.authorizedStream(ctx, auth.CreateStream, r.Id)
	if err != nil {
		return nil, err
	}
	ask := &consume.MirrorRequest{Stream: st.ID, Partition: r.Partition, Compare: r.Compare, Names: r.SourceNames}
	if err := ask.Consumed.UnmarshalText(r.Consumed); err != nil {
		return nil, &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("consumed is not valid: %v", err)}
	}
	if r.Etag != "" {
		if r.Etag != st.ETag() && en.Catalog.Confirm(ctx) == nil {
			st = cmp.Or(en.Catalog.State().Streams[st.ID], st)
		}
		if r.Etag != st.ETag() {
			return nil, consume.ErrMirrorChanged(st)
		}
		ask.Revision = &st.Revision
	}
	out := &adminv1.MirroredResult{Refused: make(map[string]string), Halted: make(map[string]string)}
	var taken []*saved.Consumer
	for _, data := range r.Consumers {
		// In a mirror that is no standby, a push consumer delivers now, so it needs credentials of this cluster.
		one, halted, made, err := c.admitSaved(ctx, st, data, st.Standby())
		if err != nil {
			wireErr := en.WireError(err)
			if one == nil || wireErr.Retriable() {
				return nil, wireErr
			}
			out.Refused[one.Name] = wireErr.Message
			continue
		}
		made()
		if halted != "" {
			out.Halted[one.Name] = halted
		}
		ask.Consumers = append(ask.Consumers, one.Encode())
		taken = append(taken, one)
	}
	got, err := en.consumers.Mirror(ctx, st, ask)
	if err == nil && len(got.InTheWay) > 0 {
		got, err = c.replaceMirrored(ctx, st, ask, got.InTheWay)
	}
	if err != nil {
		return nil, err
	}
	for _, one := range taken {
		if why := got.Refused[one.Name]; why != "" {
			out.Refused[one.Name] = why
		} else if err := c.mirrorRest(ctx, st, one); err != nil {
			return nil, err
		}
	}
	out.Ahead = got.Ahead
	out.Others, err = c.dropOthers(ctx, st, ask, got.Others, r.RemoveOthers)
	return out, err
}

// replaceMirrored repeats a request, and lets the leader replace those consumers that the client may use.
func (c *Caller) replaceMirrored(ctx context.Context, st *catalog.Stream, ask *consume.MirrorRequest,
	inTheWay []consume.OtherConsumer) (consume.MirrorOutcome, error) {
	ask.Replace = slices.DeleteFunc(inTheWay, func(o consume.OtherConsumer) bool {
		return scope.Authorize(c.MayUnaudited, o.Name, &o.Scope, nil) != nil
	})
	got, err := c.engine.consumers.Mirror(ctx, st, ask)
	for _, o := range got.InTheWay {
		if got.Refused == nil {
			got.Refused = make(map[string]string)
		}
		got.Refused[o.Name] = "another consumer has its name here, and you may not use that one"
	}
	return got, err
}

// mirrorRest copies what the catalog has of a consumer: the owner of a Kafka group, and the pause of a consumer in use.
func (c *Caller) mirrorRest(ctx context.Context, st *catalog.Stream, one *saved.Consumer) error {
	en := c.engine
	defined := en.Catalog.State().Consumers.Reading(one.Name, st.ForConsumers())
	ofKafkaOrNATS := one.Committed || one.Note != ""
	if defined == nil || st.Standby() || ofKafkaOrNATS {
		return c.Groups().Restore(ctx, st, one)
	}
	now := en.Config().Clock().UnixMilli()
	if max(defined.PausedUntil, now) == max(one.PausedUntil, now) { // pauses that have ended are all equal
		return nil
	}
	pause := &api.ConsumerChange{Name: one.Name, ID: defined.ID, PauseUntil: &one.PausedUntil}
	_, err := en.consumers.Definer.Change(ctx, pause, c.Applicant())
	return err
}

// dropOthers removes consumers that the source lacks from a standby stream: all, or only those that have expired there.
// It returns the names of the rest, as far as the client may see them.
func (c *Caller) dropOthers(ctx context.Context, st *catalog.Stream, asked *consume.MirrorRequest,
	others []consume.OtherConsumer, all bool) (left []string, err error) {
	drop := &consume.MirrorRequest{Stream: asked.Stream, Partition: asked.Partition, Revision: asked.Revision}
	// Compare again, so that the stream drops the records that it has kept only for these consumers.
	drop.Compare = true
	drop.Names = asked.Names
	drop.Consumed = asked.Consumed
	for _, o := range others {
		unwanted := all || o.Expires
		switch {
		case st.Standby() && unwanted && scope.Authorize(c.MayUnaudited, o.Name, &o.Scope, nil) == nil:
			drop.Remove = append(drop.Remove, o)
		case scope.Authorize(c.MayUnaudited, o.Name, new(o.Scope.ToLook()), nil) == nil:
			left = append(left, o.Name)
		}
	}
	if len(drop.Remove) == 0 {
		return left, nil
	}
	_, err = c.engine.consumers.Mirror(ctx, st, drop)
	for _, o := range slices.DeleteFunc(drop.Remove, func(o consume.OtherConsumer) bool { return o.Expires }) {
		details := fmt.Sprintf("removes consumer %q from partition %d, as at the source", o.Name, asked.Partition)
		c.Acted(auth.ChangeConsumer, st.Name, details, err)
	}
	return left, err
}

// ReportMirrors stores the reports about those streams that the client may mirror. It fails only if there is none.
func (c *Caller) ReportMirrors(ctx context.Context, news []catalog.MirrorNews) error {
	var denied error
	state := c.engine.Catalog.State()
	news = slices.DeleteFunc(news, func(n catalog.MirrorNews) bool {
		err := c.MayUnaudited(auth.CreateStream, n.Name, access.SubjectsOf(state, n.Name)...)
		denied = cmp.Or(denied, err)
		return err != nil
	})
	if len(news) == 0 {
		return denied
	}
	return c.engine.Catalog.ReportMirrors(ctx, news)
}
