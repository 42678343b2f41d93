package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/replica/streamnotes"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/auth/creds"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/timeline/actor"
	"github.com/tidewire/tidewire/proto/wire"
	"github.com/tidewire/tidewire/raft"
)

// Each method that changes a stream returns when this node serves the change. With dryRun, it only
// finds out whether it could make the change.

// change authorizes a change of a stream, calls do to make it, and audits it. target returns the name of the stream,
// and the subjects for which the client needs the permission.
func (c *Caller) change(ctx context.Context, action auth.Action, details string, dryRun bool,
	target func(*catalog.State) (string, []string),
	do func(context.Context) (*catalog.Stream, error)) (st *catalog.Stream, err error) {
	ctx = actor.With(ctx, c.user())
	cat := c.engine.Catalog
	name, subjects := target(cat.State())
	if err := c.May(action, name, subjects...); err != nil {
		return nil, err
	}
	if dryRun {
		return do(ctx)
	}
	// Authorize again with the current catalog. A node that lags may not know the stream, or not all its subjects, and
	// the leader of the catalog would change it nevertheless.
	err = cat.Confirm(ctx)
	if err == nil {
		if currentName, currentSubjects := target(cat.State()); currentName != name || !slices.Equal(currentSubjects, subjects) {
			if err := c.May(action, currentName, currentSubjects...); err != nil {
				return nil, err
			}
		}
		st, err = do(ctx)
	}
	c.Acted(action, name, details, err)
	return st, err
}

// withDryRun adds catalog.CheckOnly to the options for a dry run.
func withDryRun(dryRun bool, options []catalog.Option) []catalog.Option {
	if dryRun {
		return append(options, catalog.CheckOnly())
	}
	return options
}

// CreateStream creates a stream, and returns when its partitions accept publishes. Even with an error, it returns the
// stream if the catalog has it.
func (c *Caller) CreateStream(ctx context.Context, spec catalog.StreamSpec, dryRun bool,
	options ...catalog.Option) (*catalog.Stream, error) {
	details := fmt.Sprintf("subjects %q, partitions %d, replicas %d, retention %+v, keep latest %d",
		spec.Subjects, spec.Partitions, spec.Replicas, spec.Retention, spec.KeepLatest)
	if spec.IDWindow != 0 {
		details += fmt.Sprintf(", id window %s", spec.IDWindow)
	}
	if spec.RecordLimit != 0 {
		details += fmt.Sprintf(", max record bytes %d", spec.RecordLimit)
	}
	if spec.RateLimit != 0 {
		details += fmt.Sprintf(", max publish rate %d", spec.RateLimit)
	}
	for _, setting := range streamnotes.DescribeKafka(spec.Notes) {
		details += ", " + setting
	}
	return c.create(ctx, spec, details, dryRun, options)
}

// create authorizes the creation of a stream, counts it for the client's quotas, and audits it.
func (c *Caller) create(ctx context.Context, spec catalog.StreamSpec, details string, dryRun bool,
	options []catalog.Option) (*catalog.Stream, error) {
	if err := creds.NoTokenInStream(spec.Name, spec.Subjects); err != nil {
		return nil, &wire.NameError{Kind: "stream name", Name: creds.HideTokens(spec.Name), Reason: err.Error()}
	}
	subjects := slices.Concat(access.NewSubjects(spec.Name, spec.Subjects), spec.Former)
	if err := c.May(auth.CreateStream, spec.Name, subjects...); err != nil {
		return nil, err
	}
	ctx = actor.With(ctx, c.user())
	st, err := c.withStreamQuota(ctx, spec.Name, func() (*catalog.Stream, error) {
		return c.engine.create(ctx, spec, dryRun, options)
	})
	if !dryRun {
		c.Acted(auth.CreateStream, spec.Name, details, err)
	}
	return st, err
}

// create adds a stream to the catalog if the nodes have room for it, and starts its partitions.
func (en *Engine) create(ctx context.Context, spec catalog.StreamSpec, dryRun bool,
	options []catalog.Option) (*catalog.Stream, error) {
	if err := cmp.Or(en.replicas.MayTier(spec.Name, spec.Tiering), en.CheckGathered(spec.Replicas)); err != nil {
		return nil, err
	}
	releaseRoom, err := en.roomFor(ctx, spec)
	if err != nil {
		return nil, err
	}
	st, err := en.Catalog.CreateStream(ctx, spec, withDryRun(dryRun, options)...)
	releaseRoom()
	if err != nil {
		return nil, err
	}
	if dryRun {
		return st, nil
	}
	defer en.replicas.Partitions.Starting(st.ID)()
	// Start under the node's context: the client may give up, but other clients need the stream too.
	if err := en.replicas.StartStream(en.Ctx, st); err != nil {
		return st, err
	}
	en.replicas.AwaitLeaders(ctx, st, 0)
	return st, nil
}

// StreamFor returns the stream that captures a subject, once its partitions accept publishes. If there is none, it
// creates one with the first token of the subject as its name.
func (c *Caller) StreamFor(ctx context.Context, subject string) (st *catalog.Stream, err error) {
	en := c.engine
	if en.Catalog.State().StreamOf(subject) == nil {
		name, _, _ := strings.Cut(subject, ".")
		const dryRun = false
		st, err = c.create(ctx, catalog.StreamSpec{Name: name}, "for a publish to "+subject, dryRun, nil)
		if !errors.Is(err, catalog.ErrStreamExists) && !errors.Is(err, catalog.ErrOverlap) {
			return st, err
		}
		// Another client was faster, this node's catalog was behind, or the stream in the way captures other subjects.
	}
	st = en.Catalog.State().StreamOf(subject)
	if st == nil {
		return nil, fmt.Errorf("%w; it does not capture %q", cmp.Or(err, catalog.ErrUnknownStream), subject)
	}
	return st, en.replicas.StartStream(ctx, st)
}

// UpdateStream changes a stream. It also waits for the other nodes that answer.
func (c *Caller) UpdateStream(ctx context.Context, name string, update catalog.StreamUpdate, dryRun bool,
	options ...catalog.Option) (*catalog.Stream, error) {
	return c.change(ctx, auth.UpdateStream, detailsOf(&update), dryRun,
		func(state *catalog.State) (string, []string) {
			return name, slices.Concat(access.SubjectsOf(state, name), update.Subjects, update.Former)
		},
		func(ctx context.Context) (*catalog.Stream, error) {
			return c.engine.update(ctx, name, update, dryRun, options)
		})
}

// detailsOf says for the audit log what an update sets.
func detailsOf(u *catalog.StreamUpdate) string {
	var all []string
	if u.Subjects != nil {
		all = append(all, fmt.Sprintf("subjects %q", u.Subjects))
	}
	if u.Replicas != nil {
		all = append(all, fmt.Sprintf("replicas %d", *u.Replicas))
	}
	if u.Retention != nil {
		all = append(all, fmt.Sprintf("retention %+v", *u.Retention))
	}
	if u.KeepLatest != nil {
		all = append(all, fmt.Sprintf("keep latest %d", *u.KeepLatest))
	}
	if u.Uncompact {
		all = append(all, "compaction off")
	}
	if u.IDWindow != nil {
		all = append(all, fmt.Sprintf("id window %s", *u.IDWindow))
	}
	if u.RecordLimit != nil {
		all = append(all, fmt.Sprintf("max record bytes %d", u.RecordLimit.Bytes()))
	}
	if u.RateLimit != nil {
		all = append(all, fmt.Sprintf("max publish rate %d", *u.RateLimit))
	}
	switch {
	case u.ReadOnly != nil:
		all = append(all, fmt.Sprintf("read-only %+v", *u.ReadOnly))
	case u.Writable:
		all = append(all, "writable")
	case u.Standby != nil:
		all = append(all, fmt.Sprintf("standby of %q", u.Standby.Source))
	}
	if u.Seal {
		all = append(all, "sealed")
	}
	return strings.Join(append(all, streamnotes.DescribeKafka(u.Notes)...), ", ")
}

// Note stores notes with a stream: what a front end has to remember, such as the settings of its consumers. The front
// end has checked the client's permissions.
func (en *Engine) Note(ctx context.Context, name string, notes catalog.Notes) (*catalog.Stream, error) {
	const dryRun = false
	return en.update(ctx, name, catalog.StreamUpdate{Notes: notes}, dryRun, nil)
}

// update checks an update of a stream, stores it in the catalog, and waits until the nodes serve it.
func (en *Engine) update(ctx context.Context, name string, update catalog.StreamUpdate, dryRun bool,
	options []catalog.Option) (*catalog.Stream, error) {
	if err := en.replicas.MayTier(name, update.Tiering); err != nil {
		return nil, err
	}
	oldPartitions := 0 // the number of partitions before the update
	old := en.Catalog.State().Stream(name)
	if old != nil {
		oldPartitions = len(old.Partitions)
		if err := en.consumers.MayCapture(ctx, old, update.Subjects); err != nil {
			return nil, err
		}
		if err := en.jobs.BeforeUpdate(ctx, old, &update, dryRun); err != nil {
			return nil, err
		}
		if update.Restored && old.Restoring {
			update.Notes = notesAfterCopy(old, update.Notes)
			update.Fork = en.forkOf(ctx, old)
			en.noteFormerSource(old, update.Notes)
		}
		if update.Replicas != nil {
			if err := en.placer.MayShrink(ctx, old); err != nil {
				return nil, err
			}
		}
	}
	releaseRoom, err := en.roomToGrow(ctx, name, &update)
	if err != nil {
		return nil, err
	}
	var st *catalog.Stream
	if old != nil && old.KeepLatest == 0 && update.KeepLatest != nil {
		st, err = en.compact(ctx, old, update, dryRun, options)
	} else {
		st, err = en.Catalog.UpdateStream(ctx, name, update, withDryRun(dryRun, options)...)
	}
	releaseRoom()
	if err != nil || dryRun {
		return st, err
	}
	if update.Partitions != nil {
		// Start under the node's context: the client may give up, but other clients need the partitions too.
		if err := en.replicas.StartStream(en.Ctx, st); err != nil {
			return st, err
		}
	}
	// The catalog calls this too. Whichever call comes first, the change is served when this one returns.
	en.replicas.StreamUpdated(st)
	en.updateElsewhere(ctx, st)
	if update.Uncompact {
		en.jobs.EndCompaction(ctx, st, en.othersWith(st))
	}
	if update.Partitions != nil {
		en.replicas.AwaitLeaders(ctx, st, oldPartitions)
	}
	return st, nil
}

// updateElsewhere waits until the other nodes with replicas of the stream serve its current version. Until then, a
// leader among them would refuse records with new subjects. It does not wait for a node that cannot be reached.
func (en *Engine) updateElsewhere(ctx context.Context, st *catalog.Stream) {
	en.awaitUpdate(ctx, en.othersWith(st), st.ID)
}

// othersWith returns the other servers that have replicas of a stream.
func (en *Engine) othersWith(st *catalog.Stream) (servers []raft.ServerID) {
	for id, m := range en.Catalog.State().Nodes {
		onNode := func(p catalog.Partition) bool { return slices.Contains(p.Nodes, id) }
		if id != en.Identity.Node && slices.ContainsFunc(st.Partitions, onNode) {
			servers = append(servers, m.Server())
		}
	}
	return servers
}

// Spread waits for a moment until the other nodes know the catalog as this one does. It returns those that do.
func (en *Engine) Spread(ctx context.Context) (nodes []uint64) {
	return en.awaitUpdate(ctx, en.peers.LinkedServers(), 0) // no stream has this id: the nodes only catch up
}

// awaitUpdate waits until servers know the catalog as it is now, and serve the stream with this id accordingly.
func (en *Engine) awaitUpdate(ctx context.Context, servers []raft.ServerID, stream uint64) (updated []uint64) {
	ctx, cancel := context.WithTimeout(ctx, peer.StatusTime)
	defer cancel()
	for r := range peer.AskAll[peer.Nothing](ctx, en.peers, servers, peer.AskUpdate, stream) {
		if r.Err != nil {
			en.Log.Debug("another node learns of a change later", zap.Uint64("node", r.Node), zap.Error(r.Err))
		} else {
			updated = append(updated, r.Node)
		}
	}
	return updated
}

// DeleteStream deletes a stream. It can be undeleted until its grace time is over.
func (c *Caller) DeleteStream(ctx context.Context, name string, dryRun bool,
	options ...catalog.Option) (*catalog.Stream, error) {
	return c.change(ctx, auth.DeleteStream, "purge false", dryRun, named(name),
		func(ctx context.Context) (*catalog.Stream, error) {
			return c.engine.Catalog.DeleteStream(ctx, name, withDryRun(dryRun, options)...)
		})
}

// DeleteAndPurge deletes a stream permanently. Even with an error, it returns the stream if that is deleted.
func (c *Caller) DeleteAndPurge(ctx context.Context, name string) (*catalog.Stream, error) {
	const dryRun = false
	return c.change(ctx, auth.DeleteStream, "purge true", dryRun, named(name),
		func(ctx context.Context) (*catalog.Stream, error) {
			st, err := c.engine.Catalog.DeleteStream(ctx, name)
			if err != nil {
				return nil, err
			}
			_, err = c.engine.Catalog.PurgeStream(ctx, st.ID)
			return st, err
		})
}

// PurgeStream removes the data of a deleted stream.
func (c *Caller) PurgeStream(ctx context.Context, id uint64, dryRun bool,
	options ...catalog.Option) (*catalog.Stream, error) {
	return c.change(ctx, auth.DeleteStream, "purge true", dryRun, numbered(id),
		func(ctx context.Context) (*catalog.Stream, error) {
			return c.engine.Catalog.PurgeStream(ctx, id, withDryRun(dryRun, options)...)
		})
}

// UndeleteStream makes a deleted stream live again, if the node has room for it.
func (c *Caller) UndeleteStream(ctx context.Context, id uint64, dryRun bool,
	options ...catalog.Option) (*catalog.Stream, error) {
	en := c.engine
	return c.change(ctx, auth.CreateStream, "undelete", dryRun, numbered(id), func(ctx context.Context) (*catalog.Stream, error) {
		releaseRoom := func() {}
		name := ""
		if st := en.Catalog.State().Streams[id]; st != nil {
			var err error
			name = st.Name
			spec := catalog.StreamSpec{
				Name:       st.Name,
				Subjects:   st.AllSubjects(),
				Partitions: uint32(len(st.Partitions)),
				Replicas:   st.Replicas,
			}
			releaseRoom, err = en.roomFor(ctx, spec)
			if err != nil {
				return nil, err
			}
		}
		st, err := c.withStreamQuota(ctx, name, func() (*catalog.Stream, error) {
			return en.Catalog.UndeleteStream(ctx, id, withDryRun(dryRun, options)...)
		})
		releaseRoom()
		if err != nil || dryRun {
			return st, err
		}
		return st, en.replicas.Revive(en.Ctx, st)
	})
}

// named returns the target of Caller.change for the live stream with this name.
func named(name string) func(*catalog.State) (string, []string) {
	return func(state *catalog.State) (string, []string) { return name, access.SubjectsOf(state, name) }
}

// numbered returns the target of Caller.change for the stream with this id. If there is no such stream, the
// client needs the permission for everything.
func numbered(id uint64) func(*catalog.State) (string, []string) {
	return func(state *catalog.State) (string, []string) {
		if st := state.Streams[id]; st != nil {
			return st.Name, st.AllSubjects()
		}
		return "", nil
	}
}

// Replay returns the result of an earlier request with this id, once this node serves it. If the stream failed to
// start, that request got an error. So Replay starts the stream, and succeeds only after that.
func (en *Engine) Replay(id, digest string) (*catalog.Stream, bool, error) {
	st, found, err := en.Catalog.Replay(id, digest)
	if err != nil || !found || st.Deleted != 0 {
		return st, found, err
	}
	if now := en.Catalog.State().Streams[st.ID]; now != nil && now.Deleted == 0 {
		en.replicas.StreamUpdated(now)
		err = en.replicas.Revive(en.Ctx, now)
	} // otherwise the stream was deleted after the change, which was still made
	return st, true, err
}
