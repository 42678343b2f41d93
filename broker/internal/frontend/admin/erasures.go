package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

func erasuresToProto(all []api.Erasure) (out []*adminv1.Erasure) {
	slices.SortStableFunc(all, func(a, b api.Erasure) int { return cmp.Compare(a.Partition, b.Partition) })
	for i := range all {
		out = append(out, erasureToProto(&all[i]))
	}
	return out
}

// erasureStream returns the stream of a request about erasures.
func (s *Server) erasureStream(name string) (*catalog.Stream, error) {
	if name == "" {
		return nil, badField("name", "is missing")
	}
	st := s.state().Stream(name)
	if st == nil {
		return nil, missingStreamError(s.state(), name, 0)
	}
	return st, nil
}

// EraseRecords implements adminv1.StreamServiceServer. It first checks the request in all partitions, and erases
// nothing if one refuses.
func (s *Server) EraseRecords(ctx context.Context, r *adminv1.EraseRecordsRequest) (*adminv1.EraseRecordsResponse, error) {
	st, err := s.erasureStream(r.Name)
	if err != nil {
		return nil, err
	}
	e := api.Erase{
		ID:        cmp.Or(r.RequestId, rand.Text()),
		Once:      r.RequestId != "",
		Stream:    st.ID,
		Partition: r.Partition,
		Subject:   r.Subject,
		Key:       r.Key,
		Check:     true, // a dry run, until all partitions have accepted the request
		Count:     r.ValidateOnly,
	}
	e.Before, err = beforeOf(r)
	if err == nil {
		err = checkErase(&e, st)
	}
	if err != nil {
		return nil, err
	}
	partitionCount := len(st.Partitions)
	if e.Partition != nil {
		partitionCount = 1
	}
	if !r.ValidateOnly { // a position that exists in one partition may be wrong in another one
		if _, err := s.eraseAll(ctx, e, partitionCount); err != nil {
			return nil, err
		}
		e.Check = false
	}
	begun, err := s.eraseAll(ctx, e, partitionCount)
	if err != nil {
		return nil, err
	}
	copies, err := s.ListCopies(ctx, &adminv1.ListCopiesRequest{Name: r.Name, Subject: r.Subject})
	if err != nil { // the erasure has begun nevertheless
		copies = &adminv1.ListCopiesResponse{Partial: true}
	}
	return &adminv1.EraseRecordsResponse{Erasures: erasuresToProto(begun), Elsewhere: copies}, nil
}

// eraseAll starts or checks an erasure. If that fails, the error says how far it got. partitions is the number of
// partitions that the erasure concerns.
func (s *Server) eraseAll(ctx context.Context, e api.Erase, partitions int) ([]api.Erasure, error) {
	begun, err := s.engineFor(ctx).Erase(ctx, e)
	switch {
	case err == nil:
		return begun, nil
	case e.Check:
		return nil, fmt.Errorf("nothing was erased: %w", err)
	case errors.Is(err, catalog.ErrRequestReused): // a concurrent call has taken the id
		return nil, fmt.Errorf("the erasure may have begun in some partitions; repeat it with a new id: %w", err)
	}
	return nil, fmt.Errorf("the erasure has begun in %d of %d partitions; repeat the call: %w", len(begun), partitions, err)
}

// beforeOf returns the position before which the request erases records, or nil if it names none.
func beforeOf(r *adminv1.EraseRecordsRequest) (*wire.Start, error) {
	switch to := r.Before.(type) {
	case *adminv1.EraseRecordsRequest_Next:
		if to.Next {
			return &wire.Start{From: wire.FromNext}, nil
		}
	case *adminv1.EraseRecordsRequest_Offset:
		return &wire.Start{From: wire.FromOffset, Value: to.Offset}, nil
	case *adminv1.EraseRecordsRequest_Time:
		if err := to.Time.CheckValid(); err != nil {
			return nil, badField("time", "%v", err)
		}
		return &wire.Start{From: wire.FromTime, Value: uint64(max(0, to.Time.AsTime().UnixMilli()))}, nil
	}
	return nil, nil
}

// ListErasures implements adminv1.StreamServiceServer.
func (s *Server) ListErasures(ctx context.Context, r *adminv1.ListErasuresRequest) (*adminv1.ListErasuresResponse, error) {
	st, err := s.erasureStream(r.Name)
	if err != nil {
		return nil, err
	}
	if r.RemovalsOnly {
		out := new(adminv1.ListErasuresResponse)
		out.Removals, err = s.engine.Jobs().Removals(ctx, st)
		return out, err
	}
	found, unknown := s.engine.Erasures(ctx, st)
	return &adminv1.ListErasuresResponse{Erasures: erasuresToProto(found), UnknownPartitions: unknown}, nil
}

func erasureToProto(e *api.Erasure) *adminv1.Erasure {
	out := &adminv1.Erasure{
		Id:        e.ID,
		Partition: e.Partition,
		Below:     e.Below,
		Records:   e.Records,
		Bytes:     e.Bytes,
		Complete:  e.Complete,
		AtMost:    e.AtMost,
	}
	if e.Began != 0 {
		out.BeginTime = timestamppb.New(time.UnixMilli(e.Began))
	}
	for _, r := range e.Replicas {
		out.Replicas = append(out.Replicas, &adminv1.ErasingReplica{
			Node:      r.Node,
			Reachable: r.Reachable,
			BytesLeft: r.Left,
			Reason:    r.Reason,
		})
	}
	return out
}

// checkErase validates an erase request against its stream.
func checkErase(e *api.Erase, st *catalog.Stream) error {
	captures := strings.Join(st.Subjects, " and ")
	switch {
	case len(e.ID) > catalog.MaxRequestID:
		return badField("request_id", "%d bytes, limit %d: a UUID has 36", len(e.ID), catalog.MaxRequestID)
	case e.Subject == "" && len(e.Key) == 0 && e.Before == nil:
		return badField("subject", "say which records go: give a subject, a key or before")
	case len(e.Key) > wire.MaxBatch:
		return badField("key", "%d bytes: no record has such a long key", len(e.Key))
	case e.Partition != nil && int64(*e.Partition) >= int64(len(st.Partitions)):
		return badField("partition",
			"stream %q has %d partitions, none numbered %d", st.Name, len(st.Partitions), *e.Partition)
	case e.Before != nil && e.Before.From == wire.FromOffset && e.Partition == nil && len(st.Partitions) > 1:
		return badField("offset",
			"stream %q has %d partitions, and each has offsets of its own: give the partition too", st.Name,
			len(st.Partitions))
	}
	if e.Subject == "" {
		return nil
	}
	if err := wire.ValidFilter(e.Subject); err != nil {
		return badField("subject", "%v", err)
	}
	if !scope.Reaches([]string{e.Subject}, st) {
		return badField("subject", "stream %q has no such subjects: it captures %s", st.Name, captures)
	}
	return nil
}
