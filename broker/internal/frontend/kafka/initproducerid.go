package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/broker/internal/replica"
)

// noTransactions is the message with which the front end refuses transactions.
const noTransactions = "Tidewire has no transactions. Remove transactional.id; idempotent producers work."

// initProducerID gives out a new id, also to a producer that has one. Kafka does the same without transactions.
func (c *conn) initProducerID(req *kmsg.InitProducerIDRequest, resp *kmsg.InitProducerIDResponse) {
	resp.ProducerID = -1
	resp.ProducerEpoch = -1
	if req.TransactionalID != nil && *req.TransactionalID != "" {
		resp.ErrorCode = c.refuse(kerr.TransactionalIDAuthorizationFailed, noTransactions, nil)
		return
	}
	ctx, cancel := context.WithTimeout(c.ctx, replica.ConfirmTime)
	defer cancel()
	id, err := c.server.Catalog.MintProducer(ctx)
	if err != nil {
		resp.ErrorCode = kerr.CoordinatorLoadInProgress.Code
		c.closeAfterAnswer = c.server.CutOff()
		return
	}
	resp.ProducerID = int64(id)
	resp.ProducerEpoch = 0
}
