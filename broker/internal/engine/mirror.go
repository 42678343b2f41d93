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
	request := &consume.MirrorRequest{Stream: st.ID, Partition: r.Partition, Compare: r.Compare, Names: r.SourceNames}
	if err := request.Consumed.UnmarshalText(r.Consumed); err != nil {
		return nil, &wire.Error{Code: wire.CodeMalformed, Message: fmt.Sprintf("consumed is not valid: %v", err)}
	}
	if r.Etag != "" {
		if r.Etag != st.ETag() && en.Catalog.Confirm(ctx) == nil {
			// This node's catalog may be behind the client's, so it catches up before it refuses.
			st = cmp.Or(en.Catalog.State().Streams[st.ID], st)
		}
		if r.Etag != st.ETag() {
			return nil, consume.ErrMirrorChanged(st)
		}
		request.Revision = &st.Revision
	}
	out := &adminv1.MirroredResult{Refused: make(map[string]string), Halted: make(map[string]string)}
	var admitted []*saved.Consumer
	for _, data := range r.Consumers {
		// In a mirror that is no standby, a push consumer delivers now, so it needs credentials of this cluster.
		keepsCreator := st.Standby()
		one, halted, endReservation, err := c.admitSaved(ctx, st, data, keepsCreator)
		if err != nil {
			wireErr := en.WireError(err)
			if one == nil || wireErr.Retriable() {
				// Without a name, the refusal cannot be reported for one consumer. A retriable error must reach the
				// client.
				return nil, wireErr
			}
			out.Refused[one.Name] = wireErr.Message
			continue
		}
		endReservation()
		if halted != "" {
			out.Halted[one.Name] = halted
		}
		request.Consumers = append(request.Consumers, one.Encode())
		admitted = append(admitted, one)
	}
	got, err := en.consumers.Mirror(ctx, st, request)
	if err == nil && len(got.InTheWay) > 0 {
		got, err = c.replaceMirrored(ctx, st, request, got.InTheWay)
	}
	if err != nil {
		return nil, err
	}
	for _, one := range admitted {
		if why := got.Refused[one.Name]; why != "" {
			out.Refused[one.Name] = why
		} else if err := c.mirrorCatalogState(ctx, st, one); err != nil {
			return nil, err
		}
	}
	out.Ahead = got.Ahead
	out.Others, err = c.removeExtraConsumers(ctx, st, request, got.Others, r.RemoveOthers)
	return out, err
}

// replaceMirrored repeats a request that the leader has not completed, because consumers with other subjects have the
// names of some copies. It lets the leader replace those of them that the client may use.
func (c *Caller) replaceMirrored(ctx context.Context, st *catalog.Stream, request *consume.MirrorRequest,
	inTheWay []consume.OtherConsumer) (consume.MirrorOutcome, error) {
	request.Replace = slices.DeleteFunc(inTheWay, func(o consume.OtherConsumer) bool {
		return scope.Authorize(c.MayUnaudited, o.Name, &o.Scope, nil) != nil
	})
	got, err := c.engine.consumers.Mirror(ctx, st, request)
	for _, o := range got.InTheWay {
		if got.Refused == nil {
			got.Refused = make(map[string]string)
		}
		got.Refused[o.Name] = "another consumer has its name here, and you may not use that one"
	}
	return got, err
}

// mirrorCatalogState copies what the catalog has of a consumer: the owner of a Kafka group, and the pause of a consumer
// in use.
func (c *Caller) mirrorCatalogState(ctx context.Context, st *catalog.Stream, one *saved.Consumer) error {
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

// removeExtraConsumers removes consumers that the source lacks from a standby stream. Without removeAll, it removes
// only those that have an expiry, because they have probably expired at the source. It returns the names of the rest,
// as far as the client may see them.
func (c *Caller) removeExtraConsumers(ctx context.Context, st *catalog.Stream, asked *consume.MirrorRequest,
	others []consume.OtherConsumer, removeAll bool) (remaining []string, err error) {
	drop := &consume.MirrorRequest{Stream: asked.Stream, Partition: asked.Partition, Revision: asked.Revision}
	// Compare again, so that the stream drops the records that it has kept only for these consumers.
	drop.Compare = true
	drop.Names = asked.Names
	drop.Consumed = asked.Consumed
	for _, o := range others {
		unwanted := removeAll || o.Expires
		switch {
		case st.Standby() && unwanted && scope.Authorize(c.MayUnaudited, o.Name, &o.Scope, nil) == nil:
			drop.Remove = append(drop.Remove, o)
		case scope.Authorize(c.MayUnaudited, o.Name, new(o.Scope.ToLook()), nil) == nil:
			remaining = append(remaining, o.Name)
		}
	}
	if len(drop.Remove) == 0 {
		return remaining, nil
	}
	_, err = c.engine.consumers.Mirror(ctx, st, drop)
	for _, o := range slices.DeleteFunc(drop.Remove, func(o consume.OtherConsumer) bool { return o.Expires }) {
		details := fmt.Sprintf("removes consumer %q from partition %d, as at the source", o.Name, asked.Partition)
		c.Acted(auth.ChangeConsumer, st.Name, details, err)
	}
	return remaining, err
}

// ReportMirrors stores the progress reports of a mirror client, for the streams that it may mirror. It leaves out the
// other reports, and fails for lack of permission only if none is left.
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
