package cli

import (
	"context"
	"errors"
	"strconv"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/text/explain"
	"github.com/tidewire/tidewire/internal/text/problem"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func TestAdminProblem(t *testing.T) {
	detailed, err := status.New(codes.NotFound, "no such stream").WithDetails(&errdetails.ErrorInfo{Metadata: map[string]string{"id": "TW-1020"}})
	if err != nil {
		t.Fatal(err)
	}
	newer, err := status.New(codes.Aborted, "what?").WithDetails(&errdetails.ErrorInfo{Metadata: map[string]string{"id": "TW-9999"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, x := range []struct {
		err error
		id  explain.ID
		why string
	}{
		{detailed.Err(), explain.Wire(20), "no such stream"},
		{newer.Err(), explain.StreamRequest, "what?"},
		{status.Error(codes.Unimplemented, "unknown method"), explain.NoAdminService, "unknown method"},
		{status.Error(codes.DeadlineExceeded, "context deadline exceeded"), explain.Timeout, "no answer in time"},
		{status.Error(codes.Unavailable, "closing"), explain.Disconnected, "closing"},
		{errors.New("other"), explain.StreamRequest, "other"},
	} {
		p, ok := errors.AsType[*problem.Error](AdminProblem(explain.StreamRequest, "not done", x.err))
		if said := toProblemJSON(p); !ok || said.ID != x.id.String() || said.Why != x.why || said.What != "not done" || said.Do == "" {
			t.Errorf("%v: %+v", x.err, said)
		}
	}
}

// pages is a StreamService with streams, one a page.
type pages struct {
	adminv1.StreamServiceClient
	streams []*adminv1.Stream
}

func (p *pages) ListStreams(_ context.Context, r *adminv1.ListStreamsRequest, _ ...grpc.CallOption) (*adminv1.ListStreamsResponse, error) {
	if !r.ShowDeleted {
		return nil, status.Error(codes.InvalidArgument, "the deleted ones were not asked for")
	}
	at, _ := strconv.Atoi(r.PageToken)
	out := &adminv1.ListStreamsResponse{Streams: p.streams[at : at+1]}
	if at+1 < len(p.streams) {
		out.NextPageToken = strconv.Itoa(at + 1)
	}
	return out, nil
}

func TestDeletedStreams(t *testing.T) {
	gone := timestamppb.New(time.Date(2026, 11, 22, 10, 0, 0, 0, time.UTC))
	got, err := DeletedStreams(t.Context(), &pages{streams: []*adminv1.Stream{{Name: "a", DeleteTime: gone}, {Name: "b"}, {Name: "c", DeleteTime: gone}}})
	if err != nil || len(got) != 2 || got[0].Name != "a" || got[1].Name != "c" {
		t.Errorf("%v, %v", got, err)
	}
}
