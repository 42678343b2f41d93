package records

import (
	"context"
	"errors"
	"fmt"

	client "github.com/tidewire/tidewire/client/go"
	"github.com/tidewire/tidewire/cmd/tidewire/internal/cli"
	"github.com/tidewire/tidewire/proto/wire"
)

// checksumRetries is how often a pager fetches records again that were corrupted in transit.
const checksumRetries = 3

// pager fetches one partition, page by page.
type pager struct {
	cl        *client.Client
	stream    *client.Stream
	partition uint32
	filter    string

	at      client.Start // where the next page begins
	next    uint64       // no offset below it is left to read
	corrupt int          // checksum errors since the last good page

	tombstones *client.TombstoneCheck // nil: the reader needs no tombstones
}

func (p *pager) seek(offset uint64) { p.next, p.at = offset, client.FromOffset(offset) }

// fetch returns the next page; the caller then seeks past it. After an error, fetch yields the error, skips any missing
// records, and returns no page. more reports whether reading can continue.
func (p *pager) fetch(ctx context.Context, yield func(client.Record, error) bool, opts ...client.FetchOption) (_ *client.Fetched, more bool) {
	got, err := p.cl.Fetch(ctx, p.stream.Name, p.partition, append(opts, p.at, client.Matching(p.filter), p.tombstones)...)
	e, _ := errors.AsType[*client.Error](err)
	gone := errors.Is(err, client.ErrOffsetRange) || errors.Is(err, client.ErrDataLoss)
	switch {
	case err == nil && got.StreamID == p.stream.ID:
		p.corrupt = 0
		return got, true
	case err == nil, errors.Is(err, client.ErrUnknownStream):
		err = fmt.Errorf("stream %s was deleted", p.stream.Name)
	case errors.Is(err, client.ErrChecksum) && p.corrupt < checksumRetries:
		p.corrupt++
		more = true
	case gone && e.Detail == wire.DetailTombstonesGone:
		more = true
	case gone && (e.Value > p.next || e.Value == p.next && p.at != client.FromOffset(p.next)): // or at is before next
		p.seek(e.Value)
		more = true
	case !errors.Is(err, client.ErrDenied): // for that one, run says what the user can do
		err = fmt.Errorf("%s: %s", p.stream.Name, cli.Reason(err))
	}
	return nil, yield(client.Record{}, err) && more
}
