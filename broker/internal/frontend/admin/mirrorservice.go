package admin

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/tidewire/tidewire/internal/catalog"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

const (
	maxMirrorPartitions = 256     // in one request
	partitionsAtOnce    = 16      // how many partitions one call works on concurrently
	maxResponseBytes    = 1 << 20 // a response of this size takes no further partition
	maxProblemBytes     = 512     // longer problem texts are truncated
)

func checkCount(what string, count, limit int) error {
	if count == 0 || count > limit {
		return &wire.Error{
			Code:    wire.CodeMalformed,
			Message: fmt.Sprintf("the request has %d %s: give 1 to %d", count, what, limit),
		}
	}
	return nil
}

// SaveConsumers implements adminv1.MirrorServiceServer.
func (s *Server) SaveConsumers(
	ctx context.Context, r *adminv1.SaveConsumersRequest,
) (*adminv1.SaveConsumersResponse, error) {
	if err := checkCount("partitions", len(r.Partitions), maxMirrorPartitions); err != nil {
		return nil, err
	}
	out := new(adminv1.SaveConsumersResponse)
	var size atomic.Int64
	var all errgroup.Group
	all.SetLimit(partitionsAtOnce)
	for i := 0; i < len(r.Partitions) && size.Load() < maxResponseBytes; i++ {
		one := new(adminv1.SavedConsumers)
		out.Partitions = append(out.Partitions, one)
		all.Go(func() error {
			one.Problem = s.problemOf(func() (err error) {
				one.Page, err = s.SavePartition(ctx, r.Partitions[i])
				return err
			})
			size.Add(int64(proto.Size(one)))
			if one.Problem != "" {
				one.Page = nil
			}
			return nil
		})
	}
	return out, all.Wait()
}

// problemOf runs one part of a call. It returns the error message as the client may see it, or "" on success.
func (s *Server) problemOf(do func() error) string {
	if err := s.env.Guarded(do); err != nil {
		return s.env.WireError(err).Message
	}
	return ""
}

// MirrorConsumers implements adminv1.MirrorServiceServer.
func (s *Server) MirrorConsumers(
	ctx context.Context, r *adminv1.MirrorConsumersRequest,
) (*adminv1.MirrorConsumersResponse, error) {
	if err := checkCount("partitions", len(r.Partitions), maxMirrorPartitions); err != nil {
		return nil, err
	}
	out := &adminv1.MirrorConsumersResponse{Partitions: make([]*adminv1.MirroredResult, len(r.Partitions))}
	var all errgroup.Group
	all.SetLimit(partitionsAtOnce)
	for i, p := range r.Partitions {
		all.Go(func() error {
			problem := s.problemOf(func() (err error) {
				out.Partitions[i], err = s.engineFor(ctx).MirrorConsumers(ctx, p)
				return err
			})
			if problem != "" {
				out.Partitions[i] = &adminv1.MirroredResult{Problem: problem}
			}
			return nil
		})
	}
	return out, all.Wait()
}

// ReportMirrors implements adminv1.MirrorServiceServer.
func (s *Server) ReportMirrors(
	ctx context.Context, r *adminv1.ReportMirrorsRequest,
) (*adminv1.ReportMirrorsResponse, error) {
	if err := checkCount("reports", len(r.Reports), catalog.MaxStreams); err != nil {
		return nil, err
	}
	var news []catalog.MirrorNews
	for _, one := range r.Reports {
		if err := wire.ValidStreamName(one.Name); err != nil {
			return nil, err
		}
		n := catalog.MirrorNews{
			Name:    one.Name,
			Stream:  one.Id,
			Problem: strings.ToValidUTF8(one.Problem[:min(len(one.Problem), maxProblemBytes)], ""),
		}
		if one.Age != nil {
			n.Age = new(max(one.Age.AsDuration().Milliseconds(), 0))
		}
		news = append(news, n)
	}
	return new(adminv1.ReportMirrorsResponse), s.engineFor(ctx).ReportMirrors(ctx, news)
}

// SettleStream implements adminv1.MirrorServiceServer.
func (s *Server) SettleStream(ctx context.Context, r *adminv1.SettleStreamRequest) (*adminv1.SettleStreamResponse, error) {
	ends, err := s.engineFor(ctx).Settle(ctx, r.Id)
	return &adminv1.SettleStreamResponse{EndOffsets: ends}, err
}
