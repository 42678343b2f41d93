package calls

import (
	"cmp"
	"context"

	"github.com/tidewire/tidewire/broker/internal/base/quota"
	"github.com/tidewire/tidewire/broker/internal/base/roster"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
)

// Received counts the records that a request publishes.
func (c *Call) Received(request any) {
	switch r := request.(type) {
	case *logv1.ProduceRequest:
		c.client.Published(1, bytesOf(r.Message))
	case *logv1.ProduceStreamRequest:
		c.client.Published(len(r.Messages), bytesOf(r.Messages...))
	case *logv1.PutValueRequest:
		c.client.Published(1, len(r.Key)+len(r.Value))
	case *logv1.DeleteValueRequest:
		c.client.Published(1, len(r.Key))
	}
}

// ChargeAnswer counts the records of an answer that the client is about to get, and notes the streams that it
// acknowledges. It waits for the client's read quota.
func (c *Call) ChargeAnswer(ctx context.Context, answer any) error {
	switch a := answer.(type) {
	case interface{ GetRecords() []*logv1.Record }:
		return c.chargeRead(ctx, len(a.GetRecords()), bytesOf(a.GetRecords()...))
	case interface{ GetEntry() *logv1.Entry }:
		if e := a.GetEntry(); e != nil {
			return c.chargeRead(ctx, 1, len(e.Value))
		}
	case *logv1.ProduceResponse:
		if !a.Ack.GetSkipped() {
			c.client.Note(roster.Use{Kind: roster.Publish, Stream: a.Ack.GetStream()})
		}
	case *logv1.ProduceStreamResponse:
		for i, ack := range a.Acks {
			if !ack.Skipped && (i == 0 || ack.Stream != a.Acks[i-1].Stream) {
				c.client.Note(roster.Use{Kind: roster.Publish, Stream: ack.Stream})
			}
		}
	}
	return nil
}

// chargeRead waits for the client's read quota, and then charges and counts records that the client is about to get.
func (c *Call) chargeRead(ctx context.Context, records, bytes int) error {
	if records == 0 {
		return nil
	}
	if err := c.AwaitReadQuota(ctx); err != nil {
		return err
	}
	if err := c.CheckTokenExpiry(); err != nil { // the call may have waited for the records
		return err
	}
	c.meter.Charge(quota.Read, records, bytes)
	c.client.Read(records, bytes)
	return nil
}

// AwaitReadQuota waits until the client's quota allows reading. A call that already holds the memory for a large answer
// does not wait, because others would wait for that memory meanwhile. The client's next call waits instead.
func (c *Call) AwaitReadQuota(ctx context.Context) error {
	if c.Transit != nil && !c.Streaming {
		if large, _ := c.Transit.HasLarge(); large {
			return nil
		}
	}
	if c.meter.Await(ctx, quota.Read, nil) != nil {
		return context.Cause(ctx)
	}
	return nil
}

// Meter returns the quotas that pay for the records that the call sends.
func (c *Call) Meter() *quota.Meter { return c.meter }

// Served notes in the list of clients which stream or consumer a request uses. Call it after the node has allowed the
// request.
func (c *Call) Served(request any) {
	switch r := request.(type) {
	case *logv1.PutValueRequest, *logv1.DeleteValueRequest:
		c.client.Note(roster.Use{Kind: roster.Publish, Stream: r.(interface{ GetStream() string }).GetStream()})
	case *logv1.ConsumeRequest, *logv1.GetValueRequest, *logv1.GetHistoryRequest:
		c.client.Note(roster.Use{Kind: roster.Fetch, Stream: r.(interface{ GetStream() string }).GetStream()})
	case *logv1.ConsumeStreamRequest:
		u := roster.Use{Kind: roster.Subscribe, Subject: r.Filter, Consumer: cmp.Or(r.Consumer, r.Queue)}
		if u.Consumer != "" {
			u.Kind = roster.Consume
		}
		c.client.Note(u)
		if r.Queue != "" { // a queue's leader charges the quota: the ack wait begins there, so records must not wait here
			c.meter = nil
		}
	}
}

// bytesOf adds up the subjects, keys, headers and values of messages or records.
func bytesOf[R interface {
	GetSubject() string
	GetKey() []byte
	GetHeaders() []*logv1.Header
	GetValue() []byte
}](all ...R) (bytes int) {
	for _, r := range all {
		bytes += len(r.GetSubject()) + len(r.GetKey()) + len(r.GetValue())
		for _, h := range r.GetHeaders() {
			bytes += len(h.GetName()) + len(h.GetValue())
		}
	}
	return bytes
}
