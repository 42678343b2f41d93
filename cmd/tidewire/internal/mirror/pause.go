package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// pauseSlack is how much the ends of a pause may differ. The target computes its own from a duration.
const pauseSlack = 5 * time.Second

// copyPause pauses or resumes the target's consumer, has, so that it agrees with c at a Tidewire source.
func (m *Mirror) copyPause(ctx context.Context, c, has *Consumer) (err error) {
	if c.Native == nil {
		return nil
	}
	end := c.Native.PausedUntil.AsTime() // 1970 without a pause
	differs := func(p *adminv1.ConsumerPartition) bool { return p.PausedUntil.AsTime().Sub(end).Abs() > pauseSlack }
	if !slices.ContainsFunc(has.Native.GetPartitionStates(), differs) {
		return nil
	}
	target := adminv1.NewConsumerAdminServiceClient(m.Target.Admin)
	if left := time.Until(end); left > 0 {
		request := &adminv1.PauseConsumerRequest{Consumer: c.Name, Stream: m.Name}
		if end.UnixMilli() < wire.PausedUntilResumed {
			request.Duration = durationpb.New(left)
		}
		_, err = target.PauseConsumer(ctx, request)
	} else {
		_, err = target.ResumeConsumer(ctx, &adminv1.ResumeConsumerRequest{Consumer: c.Name, Stream: m.Name})
	}
	if err != nil && lasting(err) {
		return fmt.Errorf("%w with its pause state: %s", errNotCopied, textOf(err))
	}
	return err
}
