package console

import (
	"context"
	"strings"

	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog/impact"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// createStream creates a stream, or previews that. Only the preview works in a read-only console.
func (c *Console) createStream(ctx context.Context, r *adminv1.CreateStreamRequest) (*adminv1.CreateStreamResponse, error) {
	if err := c.mayWrite(ctx, auth.CreateStream, r.GetStream().GetName(), r.ValidateOnly); err != nil {
		return nil, err
	}
	return c.admin.CreateStream(ctx, r)
}

// updated is the answer to UpdateStream.
type updated struct {
	// Warning says in lines what the change would delete or endanger. Only a preview has it.
	Warning string `json:"warning"`
}

// updateStream changes a stream. For a preview, it returns a warning about the records that the change would delete.
func (c *Console) updateStream(ctx context.Context, r *adminv1.UpdateStreamRequest) (*updated, error) {
	if err := c.mayWrite(ctx, auth.UpdateStream, r.GetStream().GetName(), r.ValidateOnly); err != nil {
		return nil, err
	}
	next, err := c.admin.UpdateStream(ctx, r)
	if err != nil || !r.ValidateOnly {
		return new(updated), err
	}
	// If the stream changes meanwhile, the warning may be wrong. The etag then refuses the change.
	now, err := c.admin.GetStream(ctx, &adminv1.GetStreamRequest{Name: r.Stream.Name})
	if err != nil {
		return nil, err
	}
	loss := ""
	if impact.Lowers(r.UpdateMask, now.Stream.Retention, next.Stream.Retention) {
		loss, err = c.log.Loss(ctx, now.Stream, next.Stream.Retention, c.admin)
		if err != nil {
			return nil, err
		}
	}
	return &updated{
		Warning: strings.TrimSpace(loss + impact.Dangers(now.Stream, next.Stream, r.UpdateMask, next)),
	}, nil
}
