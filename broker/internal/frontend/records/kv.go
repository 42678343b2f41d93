package records

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/replica"
	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/network/link"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// keyRequest is a request about one key of a KV bucket.
type keyRequest interface {
	proto.Message
	GetStream() string
	GetKey() []byte
}

// withKey validates a request, and calls f with its bucket and key. The bucket has the permissions of the caller.
func (s *Service) withKey(
	ctx context.Context, action auth.Action, r keyRequest, f func(store *client.KV, key string) error,
) error {
	if err := wire.ValidStreamName(r.GetStream()); err != nil {
		return calls.InField("stream", err)
	}
	if len(r.GetKey()) == 0 {
		return calls.BadField("key", "is empty")
	}
	err := s.WithClient(ctx, inside.Requests, action, func(c *client.Client) error {
		ticket := s.shares.recordTicket(action, r)
		answered := false
		defer func() { ticket.leave(answered) }()
		if st := s.state().Stream(r.GetStream()); st != nil {
			if err := ticket.enter(st.Name, wire.PartitionOf("", r.GetKey(), uint32(len(st.Partitions)))); err != nil {
				return err
			}
		}
		err := f(c.KV(r.GetStream()), string(r.GetKey()))
		answered = err == nil || errors.Is(err, client.ErrKeyChanged)
		if errors.Is(err, client.ErrKeyChanged) {
			return &wire.Error{
				Code:    wire.CodeKeyChanged,
				Message: "the key has changed: read it again, and decide whether the change still applies",
			}
		}
		return err
	})
	if hasCode(err, wire.CodeTooLarge) {
		return calls.InField("value", err)
	}
	return err
}

func entryOf(e *client.KVEntry) *logv1.Entry {
	return &logv1.Entry{Value: e.Value, Revision: e.Revision, Time: timestamppb.New(e.Time), Deleted: e.Deleted}
}

// GetValue returns the value of a key.
func (s *Service) GetValue(ctx context.Context, r *logv1.GetValueRequest) (*logv1.GetValueResponse, error) {
	out := new(logv1.GetValueResponse)
	err := s.withKey(ctx, auth.Read, r, func(store *client.KV, key string) error {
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

// PutValue stores the value of a key.
func (s *Service) PutValue(ctx context.Context, r *logv1.PutValueRequest) (*logv1.PutValueResponse, error) {
	ttl, err := durationOf("ttl", r.Ttl, time.Millisecond)
	if err != nil {
		return nil, err
	}
	options := []client.PutOption{client.TTL(ttl)}
	out := new(logv1.PutValueResponse)
	ctx, leave := s.publishingOne(ctx, nil)
	defer leave()
	err = s.withKey(ctx, auth.Publish, r, func(store *client.KV, key string) (err error) {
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

// DeleteValue deletes the value of a key.
func (s *Service) DeleteValue(ctx context.Context, r *logv1.DeleteValueRequest) (*logv1.DeleteValueResponse, error) {
	ctx, leave := s.publishingOne(ctx, nil)
	defer leave()
	return new(logv1.DeleteValueResponse), s.withKey(ctx, auth.Publish, r, func(store *client.KV, key string) error {
		at, conditional := r.Condition.(*logv1.DeleteValueRequest_Revision)
		if !conditional {
			return store.Delete(ctx, key)
		}
		_, err := store.Update(ctx, key, nil, at.Revision, func(m *client.Message) {
			m.Headers = []client.Header{{Name: wire.DeletedHeader}}
		})
		return err
	})
}

// GetHistory sends the values of a key. Each has its own answer, because many gRPC clients take only 4 MiB.
func (s *Service) GetHistory(
	ctx context.Context, r *logv1.GetHistoryRequest, to func(*logv1.GetHistoryResponse) error,
) error {
	return s.withKey(ctx, auth.Read, r, func(store *client.KV, key string) error {
		held := account(ctx, &s.env.Memory.Prefetch)
		defer held.Close()
		all, err := store.History(link.WithPages(ctx, func(bytes int64) error {
			err := held.TakeForRequest(bytes)
			if e, is := errors.AsType[*wire.Error](err); is && e.Code == wire.CodeTooLarge {
				e.Message = fmt.Sprintf(
					"the values of this key need more than the %d bytes of memory that one request can get: "+
						"raise memory.limit, or read them with `tidewire kv history` or the Go client", e.Value)
			}
			return err
		}), key)
		if err != nil {
			return err
		}
		calls.Of(ctx).Served(r)
		for i := 0; i < len(all) && err == nil; i++ {
			err = send(ctx, to, &logv1.GetHistoryResponse{Entry: entryOf(&all[i])})
		}
		return err
	})
}

// Scattered reports whether a bucket may have a key in several partitions.
func (s *Service) Scattered(bucket string) bool {
	st := s.state().Stream(bucket)
	return st != nil && replica.Scattered(st)
}
