// Package logapi implements LogService (proto/log/v1) with package records, and the searches of the console.
package logapi

import (
	"context"
	"errors"
	"io"
	"strings"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/broker/internal/replica"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Service implements logv1.LogServiceServer. New makes one, Close ends it.
type Service struct {
	// With this, a service that lacks a method does not compile.
	logv1.UnsafeLogServiceServer
	unary

	env      *env.Env
	guard    *access.Guard
	records  *records.Service
	watch    watch
	searches chan struct{} // holds one item for each search that runs
}

// unary has the methods that records.Service implements as they are.
type unary interface {
	Produce(context.Context, *logv1.ProduceRequest) (*logv1.ProduceResponse, error)
	Consume(context.Context, *logv1.ConsumeRequest) (*logv1.ConsumeResponse, error)
	GetValue(context.Context, *logv1.GetValueRequest) (*logv1.GetValueResponse, error)
	PutValue(context.Context, *logv1.PutValueRequest) (*logv1.PutValueResponse, error)
	DeleteValue(context.Context, *logv1.DeleteValueRequest) (*logv1.DeleteValueResponse, error)
	FinishImport(context.Context, *logv1.FinishImportRequest) (*logv1.FinishImportResponse, error)
	Drain()
	Close()
}

// New makes the service.
func New(nodeEnv *env.Env, guard *access.Guard, replicas *replica.Replicas, rs *records.Service) *Service {
	return &Service{
		unary:    rs,
		env:      nodeEnv,
		guard:    guard,
		records:  rs,
		watch:    watch{env: nodeEnv, replicas: replicas},
		searches: make(chan struct{}, maxSearches),
	}
}

// ProduceStream implements logv1.LogServiceServer.
func (s *Service) ProduceStream(
	stream grpc.BidiStreamingServer[logv1.ProduceStreamRequest, logv1.ProduceStreamResponse],
) error {
	return s.records.Publish(stream.Context(), stream)
}

// GetHistory implements logv1.LogServiceServer.
func (s *Service) GetHistory(
	r *logv1.GetHistoryRequest, stream grpc.ServerStreamingServer[logv1.GetHistoryResponse],
) error {
	return s.records.GetHistory(stream.Context(), r, stream.Send)
}

// GetImport implements logv1.LogServiceServer.
func (s *Service) GetImport(r *logv1.GetImportRequest, stream grpc.ServerStreamingServer[logv1.GetImportResponse]) error {
	return s.records.GetImport(stream.Context(), r, stream.Send)
}

// ConsumeStream implements logv1.LogServiceServer.
func (s *Service) ConsumeStream(
	stream grpc.BidiStreamingServer[logv1.ConsumeStreamRequest, logv1.ConsumeStreamResponse],
) error {
	ctx := stream.Context()
	requests := make(chan records.Received)
	go func() { // ends soon after the handler, which ends Recv
		var r records.Received
		for r.Err == nil && ctx.Err() == nil {
			r.Request, r.Err = stream.Recv()
			select {
			case requests <- r:
			case <-ctx.Done():
			}
		}
	}()
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case first := <-requests:
		if errors.Is(first.Err, io.EOF) {
			return calls.BadField("filter", "the first request has to say what to read")
		} else if first.Err != nil {
			return first.Err
		}
		return s.records.Follow(ctx, records.Reader{
			First:  first.Request,
			Later:  requests,
			Send:   stream.Send,
			Opened: func(changed string) error { return stream.SendHeader(headerOf(changed)) },
		})
	}
}

// changedHeader says how a call has changed the consumer or queue that it joins.
const changedHeader = "tidewire-consumer-changed"

// headerOf returns the response header that reports such a change, or nil if there was none.
func headerOf(changed string) metadata.MD {
	if changed == "" {
		return nil
	}
	return metadata.Pairs(changedHeader, strings.Map(func(r rune) rune {
		if r > '~' { // a header has only ASCII
			return '?'
		}
		return r
	}, changed))
}
