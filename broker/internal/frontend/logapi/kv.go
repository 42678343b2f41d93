package logapi

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	client "github.com/tidewire/tidewire/client/go"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// keyRequest is a request about one key of a key-value store.
type keyRequest interface {
	GetStream() string
	GetKey() []byte
}

// withKey checks a request, and calls f with its store and key. The store has the rights of the caller.
func (s *Service) withKey(ctx context.Context, r keyRequest, f func(store *client.KV, key string) error) error {
	if s.stopping() {
		return errDraining
	}
	if err := wire.ValidStreamName(r.GetStream()); err != nil {
		return &requestError{error: err, field: "stream"}
	}
	if len(r.GetKey()) == 0 {
		return badField("key", "is empty")
	}
	c, release, err := s.clients.acquire(ctx, admin.Caller(ctx))
	if err != nil {
		return err
	}
	defer release()
	switch err := f(c.KV(r.GetStream()), string(r.GetKey())); {
	case errors.Is(err, client.ErrKeyChanged):
		return &wire.Error{Code: wire.CodeKeyChanged, Message: "the key has changed: read it again, and decide whether the change is still right"}
	case errors.Is(wireError(err), &wire.Error{Code: wire.CodeTooLarge}):
		return &requestError{error: wireError(err), field: "value"}
	default:
		return wireError(err)
	}
}

func entryOf(e *client.KVEntry) *logv1.Entry {
	return &logv1.Entry{Value: e.Value, Revision: e.Revision, Time: timestamppb.New(e.Time), Deleted: e.Deleted}
}

// GetValue implements logv1.LogServiceServer.
func (s *Service) GetValue(ctx context.Context, r *logv1.GetValueRequest) (*logv1.GetValueResponse, error) {
	out := new(logv1.GetValueResponse)
	err := s.withKey(ctx, r, func(store *client.KV, key string) error {
		e, err := store.Get(ctx, key)
		if err == nil {
			out.Entry = entryOf(&e)
		} else if errors.Is(err, client.ErrUnknownKey) {
			return nil
		}
		return err
	})
	return out, err
}

// PutValue implements logv1.LogServiceServer.
func (s *Service) PutValue(ctx context.Context, r *logv1.PutValueRequest) (*logv1.PutValueResponse, error) {
	ttl, err := durationOf("ttl", r.Ttl, time.Millisecond)
	if err != nil {
		return nil, err
	}
	options := []client.PutOption{client.TTL(ttl)}
	out := new(logv1.PutValueResponse)
	err = s.withKey(ctx, r, func(store *client.KV, key string) (err error) {
		if at, ok := r.Condition.(*logv1.PutValueRequest_Revision); ok {
			out.Revision, err = store.Update(ctx, key, r.Value, at.Revision, options...)
		} else if r.GetCreate() {
			out.Revision, err = store.Create(ctx, key, r.Value, options...)
		} else {
			out.Revision, err = store.Put(ctx, key, r.Value, options...)
		}
		return err
	})
	return out, err
}

// DeleteValue implements logv1.LogServiceServer.
func (s *Service) DeleteValue(ctx context.Context, r *logv1.DeleteValueRequest) (*logv1.DeleteValueResponse, error) {
	return new(logv1.DeleteValueResponse), s.withKey(ctx, r, func(store *client.KV, key string) error {
		at, conditional := r.Condition.(*logv1.DeleteValueRequest_Revision)
		if !conditional {
			return store.Delete(ctx, key)
		}
		_, err := store.Update(ctx, key, nil, at.Revision, func(m *client.Message) { m.Headers = []client.Header{{Name: wire.DeletedHeader}} })
		return err
	})
}

// GetHistory implements logv1.LogServiceServer. Each entry has a response of its own, because many gRPC clients take only 4 MiB.
func (s *Service) GetHistory(r *logv1.GetHistoryRequest, stream grpc.ServerStreamingServer[logv1.GetHistoryResponse]) error {
	var all []client.KVEntry
	err := s.withKey(stream.Context(), r, func(store *client.KV, key string) (err error) {
		all, err = store.History(stream.Context(), key)
		return err
	})
	held := s.memory.Transit.Open()
	defer held.Close()
	for i := 0; i < len(all) && err == nil; i++ {
		err = held.Take(int64(len(all[i].Value)))
	}
	for i := 0; i < len(all) && err == nil; i++ {
		err = stream.Send(&logv1.GetHistoryResponse{Entry: entryOf(&all[i])})
	}
	return err
}
