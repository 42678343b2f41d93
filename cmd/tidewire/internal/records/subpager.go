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

// pager reads one partition with one Fetch call for each page.
type pager struct {
	cl        *client.Client
	stream    *client.Stream
	partition uint32
	filter    string

	at      client.Start // where the next page begins
	next    uint64       // the lowest offset that is still to be read
	corrupt int          // checksum errors since the last good page

	tombstones *client.TombstoneCheck // nil: the reader needs no tombstones
}

// seek makes the next page begin at offset.
func (p *pager) seek(offset uint64) {
	p.next = offset
	p.at = client.FromOffset(offset)
}

// fetch returns the next page, and the caller then seeks past it. After an error, fetch passes the error to yield,
// skips any missing records, and returns no page. more reports whether reading can continue.
func (p *pager) fetch(
	ctx context.Context, yield func(client.Record, error) bool, opts ...client.FetchOption,
) (_ *client.Fetched, more bool) {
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
	case gone && p.advancesTo(e.Value): // e.Value is the offset at which the records continue
		p.seek(e.Value)
		more = true
	case !errors.Is(err, client.ErrDenied): // ErrDenied stays as it is, so that run can add advice
		err = fmt.Errorf("%s: %s", p.stream.Name, cli.Reason(err))
	}
	return nil, yield(client.Record{}, err) && more
}

// advancesTo reports whether a seek to offset would make progress. A seek to p.next does so unless p.at is that
// offset already.
func (p *pager) advancesTo(offset uint64) bool {
	if offset == p.next {
		return p.at != client.FromOffset(p.next)
	}
	return offset > p.next
}
