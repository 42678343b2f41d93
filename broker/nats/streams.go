package nats

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/tidewire/tidewire/auth"
	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/proto/wire"
)

// streamFunctions make, change and describe streams.
var streamFunctions = []function{
	{name: "STREAM.CREATE", args: 1, answer: "stream_create_response", number: 10052, serve: (*call).createStream},
	{name: "STREAM.UPDATE", args: 1, answer: "stream_update_response", number: 10052, serve: (*call).updateStream},
	{name: "STREAM.DELETE", args: 1, answer: "stream_delete_response", number: 10050, anywhere: true, serve: (*call).deleteStream},
	{name: "STREAM.INFO", args: 1, answer: "stream_info_response", serve: (*call).streamInfo},
	{name: "STREAM.LIST", answer: "stream_list_response", serve: (*call).listStreams},
	{name: "STREAM.NAMES", answer: "stream_names_response", serve: (*call).nameStreams},
	{name: "STREAM.PURGE", args: 1, answer: "stream_purge_response", number: 10110, serve: (*call).purgeStream},
}

// streamInfo describes a stream.
type streamInfo struct {
	Config  *streamConfig `json:"config"`
	Created time.Time     `json:"created"`
	State   streamState   `json:"state"`
	Time    time.Time     `json:"ts"`
}

func (s *Server) describe(st *cluster.Stream, filter string) (*streamInfo, error) {
	opened, err := s.openStream(st)
	if err != nil {
		return nil, err
	}
	state, err := opened.state(filter)
	if err != nil {
		return nil, err
	}
	return &streamInfo{configOf(st), timeOf(st.Created), state, time.Now().UTC()}, nil
}

// created is the answer to a request that makes a stream.
type created struct {
	*streamInfo
	DidCreate bool `json:"did_create,omitempty"`
}

func (q *call) createStream() (any, error) {
	c, err := parseStreamConfig(q.body)
	if err != nil {
		return nil, err
	}
	if c.Name != q.args[0] {
		return nil, refuse(400, 10056, "stream name in subject does not match request")
	}
	if err := q.may(auth.CreateStream, c.Name, c.Subjects...); err != nil {
		return nil, err
	}
	ctx, cancel := q.server.bounded()
	defer cancel()
	catalog := q.server.node.Catalog()
	st := catalog.Stream(c.Name)
	made := false
	if st == nil {
		if nodes := len(catalog.Nodes); c.Replicas > max(nodes, 1) {
			return nil, refuse(500, 10074, "the cluster has %d nodes, and the stream wants %d replicas", max(nodes, 1), c.Replicas)
		}
		notes, err := c.notes()
		if err != nil {
			return nil, err
		}
		st, err = q.server.node.CreateStream(ctx, cluster.StreamSpec{Name: c.Name, Subjects: c.Subjects, Partitions: 1, Replicas: uint8(c.Replicas),
			Retention: c.retention(), KeepLatest: uint32(positive(c.MaxPer)), Notes: notes})
		if errors.Is(err, cluster.ErrStreamExists) { // another client was faster
			st = q.server.node.Catalog().Stream(c.Name)
		} else if err != nil {
			return nil, err
		}
		if made = err == nil; st == nil {
			return nil, err
		}
	}
	if !made {
		if err := served(st); err != nil {
			return nil, err
		}
		has := configOf(st)
		if c.Replicas == 0 {
			c.Replicas = has.Replicas
		}
		if !c.same(has) {
			return nil, refuse(400, 10058, "stream name already in use with a different configuration")
		}
	}
	q.server.StreamsChanged()
	if made { // this node may have no replica of it
		q.server.node.Spread(ctx)
		return created{&streamInfo{configOf(st), timeOf(st.Created), streamState{}, time.Now().UTC()}, true}, nil
	}
	info, err := q.overview(ctx, st)
	return created{info, false}, err
}

func (q *call) updateStream() (any, error) {
	c, err := parseStreamConfig(q.body)
	if err != nil {
		return nil, err
	}
	if c.Name != q.args[0] {
		return nil, refuse(400, 10056, "stream name in subject does not match request")
	}
	st := q.server.node.Catalog().Stream(c.Name)
	if st == nil {
		return nil, errNoStream
	}
	if err := served(st); err != nil {
		return nil, err
	}
	if err := q.may(auth.UpdateStream, c.Name, slices.Concat(st.Subjects, c.Subjects)...); err != nil {
		return nil, err
	}
	change := cluster.StreamUpdate{}
	if !slices.Equal(st.Subjects, c.Subjects) {
		change.Subjects = c.Subjects
	}
	if keep := c.retention(); keep != st.Retention {
		change.Retention = &keep
	}
	if c.Replicas != 0 && c.Replicas != int(st.Replicas) {
		if c.Replicas > max(len(q.server.node.Catalog().Nodes), 1) {
			return nil, refuse(500, 10074, "the cluster has fewer nodes than the stream wants replicas, %d", c.Replicas)
		}
		replicas := uint8(c.Replicas)
		change.Replicas = &replicas
	}
	if per := uint32(positive(c.MaxPer)); per != st.KeepLatest {
		if per == 0 {
			return nil, refuse(400, 10052, "a stream that keeps the newest messages of each subject cannot begin to keep all: max_msgs_per_subject stays above 0")
		}
		change.KeepLatest = &per
	}
	if change.Notes, err = c.notes(); err != nil {
		return nil, err
	}
	ctx, cancel := q.server.bounded()
	defer cancel()
	if st, err = q.server.node.UpdateStream(ctx, c.Name, change); err != nil {
		return nil, err
	}
	q.server.StreamsChanged()
	q.server.node.Spread(ctx)
	return q.server.describe(st, "")
}

// success is the answer to requests that only succeed or fail.
type success struct {
	Success bool `json:"success"`
}

func (q *call) deleteStream() (any, error) {
	st := q.server.node.Catalog().Stream(q.args[0])
	if st == nil {
		return nil, errNoStream
	}
	if err := q.may(auth.DeleteStream, st.Name, st.Subjects...); err != nil {
		return nil, err
	}
	ctx, cancel := q.server.bounded()
	defer cancel()
	if err := q.server.node.DeleteStream(ctx, st.Name); err != nil {
		return nil, err
	}
	q.server.node.Spread(ctx)
	return success{true}, nil
}

// known returns the stream that the request names, if the client may know of it.
func (q *call) known() (*cluster.Stream, error) {
	st := q.server.node.Catalog().Stream(q.args[0])
	if st == nil {
		return nil, errNoStream
	}
	return st, q.may(auth.Describe, st.Name, st.Subjects...)
}

// narrowed returns the subjects for which a client needs a right if it gives filters: those, or the stream's if a filter has them all.
func narrowed(st *cluster.Stream, filters ...string) []string {
	all := func(f string) bool {
		return !slices.ContainsFunc(st.Subjects, func(s string) bool { return !wire.Covers(f, s) })
	}
	if len(filters) == 0 || slices.ContainsFunc(filters, all) {
		return st.Subjects
	}
	return filters
}

// subjectsPage is how many subjects one answer lists.
const subjectsPage = 100_000

func (q *call) streamInfo() (any, error) {
	var r struct {
		Filter string `json:"subjects_filter"`
		Offset int    `json:"offset"`
	}
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	if r.Filter != "" { // subjects tell as much as keys do
		if err := q.may(auth.Read, "", narrowed(st, r.Filter)...); err != nil {
			return nil, err
		}
	}
	info, err := q.server.describe(st, r.Filter)
	if err != nil || r.Filter == "" {
		return info, err
	}
	names := make([]string, 0, len(info.State.BySubject))
	for name := range info.State.BySubject {
		names = append(names, name)
	}
	slices.Sort(names)
	part, place := paged(names, r.Offset, subjectsPage)
	if len(part) < len(names) {
		some := make(map[string]uint64, len(part))
		for _, name := range part {
			some[name] = info.State.BySubject[name]
		}
		info.State.BySubject = some
	}
	return struct {
		page
		*streamInfo
	}{place, info}, nil
}

// listed returns the streams that a client may know of and can use. With a subject, only those that may have it.
func (q *call) listed(subject string) (all []*cluster.Stream) {
	for _, st := range q.server.node.Catalog().Living() {
		if served(st) == nil && (subject == "" || slices.ContainsFunc(st.Subjects, func(s string) bool { return wire.Overlap(s, subject) })) &&
			q.may(auth.Describe, st.Name, st.Subjects...) == nil {
			all = append(all, st)
		}
	}
	return all
}

// listRequest asks for a part of a list.
type listRequest struct {
	Offset  int    `json:"offset"`
	Subject string `json:"subject"`
}

const (
	namesPage = 1024
	infosPage = 256
)

func (q *call) nameStreams() (any, error) {
	var r listRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	var names []string
	for _, st := range q.listed(r.Subject) {
		names = append(names, st.Name)
	}
	part, place := paged(names, r.Offset, namesPage)
	return struct {
		page
		Streams []string `json:"streams"`
	}{place, part}, nil
}

func (q *call) listStreams() (any, error) {
	var r listRequest
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	part, place := paged(q.listed(r.Subject), r.Offset, infosPage)
	infos, missing := []*streamInfo{}, []string(nil)
	ctx, cancel := context.WithTimeout(q.server.ctx, confirmTime)
	defer cancel()
	for _, st := range part {
		info, err := q.overview(ctx, st)
		if err != nil { // it was just deleted, or no node leads it
			missing = append(missing, st.Name)
			continue
		}
		infos = append(infos, info)
	}
	return struct {
		page
		Streams []*streamInfo `json:"streams"`
		Missing []string      `json:"missing,omitempty"`
	}{place, infos, missing}, nil
}

// confirmTime is how long a list waits until the replicas of this node are up to date. After that it shows what they have.
const confirmTime = time.Second

// overview describes a stream that another node may lead.
func (q *call) overview(ctx context.Context, st *cluster.Stream) (*streamInfo, error) {
	s, err := q.server.openStream(st)
	if err != nil {
		return q.outline(st)
	}
	if !s.log.Leads() {
		_ = s.log.Confirm(ctx)
	}
	return q.server.describe(st, "")
}

// outline describes a stream of which this node has no replica, as far as any client can see.
func (q *call) outline(st *cluster.Stream) (*streamInfo, error) {
	c, err := q.publisher()
	if err != nil {
		return nil, err
	}
	ctx, cancel := q.server.bounded()
	defer cancel()
	has, err := c.Stream(ctx, st.Name)
	if err != nil {
		return nil, err
	}
	p := has.Partitions[0]
	state := streamState{Messages: p.HighWatermark - p.LogStart, Bytes: p.Bytes, LastSeq: p.HighWatermark, Consumers: len(keptConsumers(st))}
	if p.HighWatermark > 0 {
		state.FirstSeq = sequence(p.LogStart)
	}
	return &streamInfo{configOf(st), timeOf(st.Created), state, time.Now().UTC()}, nil
}

// purgeStream deletes messages: all, those below a sequence, or all but the newest; with a filter only those whose subject matches.
func (q *call) purgeStream() (any, error) {
	var r struct {
		Seq    uint64 `json:"seq"`
		Filter string `json:"filter"`
		Keep   uint64 `json:"keep"`
	}
	if err := q.decode(&r); err != nil {
		return nil, err
	}
	st, err := q.known()
	if err != nil {
		return nil, err
	}
	if r.Seq > 0 && r.Keep > 0 {
		return nil, refuse(400, 10003, "a purge has either seq or keep")
	}
	subjects := st.Subjects
	if r.Filter != "" {
		if err := wire.ValidFilter(r.Filter); err != nil {
			return nil, err
		}
		subjects = narrowed(st, r.Filter)
	}
	if err := q.may(auth.EraseRecords, st.Name, subjects...); err != nil {
		return nil, err
	}
	if configOf(st).DenyPurge {
		return nil, refuse(500, 10110, "the stream does not allow purges")
	}
	s, err := q.server.openStream(st)
	if err != nil {
		return nil, err
	}
	purged, err := s.purge(r.Filter, r.Seq, r.Keep)
	return struct {
		Success bool   `json:"success"`
		Purged  uint64 `json:"purged"`
	}{err == nil, purged}, err
}

// purge deletes the records that match the filter, if it is set, below a sequence or all but the newest ones. It returns how many there were.
func (s *stream) purge(filter string, seq, keep uint64) (purged uint64, err error) {
	below := uint64(0)
	err = s.look(func(x *index) {
		want := newSelection()
		if filter != "" {
			want = newSelection(filter)
		}
		below = x.next
		if seq > 0 {
			below = min(below, seq-1)
		}
		count := x.count(x.first, want)
		if keep > 0 {
			below = x.first
			for ; count > keep; count-- {
				at, _ := x.find(below, want)
				below = at + 1
				purged++
			}
			return
		}
		purged = count - x.count(below, want)
	})
	if err != nil || purged == 0 {
		return 0, err
	}
	if filter == "" {
		err = s.log.DeleteBelow(below)
	} else {
		err = s.log.Erase(filter, below)
	}
	if err != nil {
		return 0, err
	}
	return purged, s.look(func(x *index) {
		want := newSelection()
		if filter != "" {
			want = newSelection(filter)
		}
		for at, found := x.find(x.first, want); found && at < below; at, found = x.find(at+1, want) {
			x.hide(at)
		}
	})
}
