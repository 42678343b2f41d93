package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// produceRecordErrors is the first version of Produce whose response can name records.
	produceRecordErrors = 8
	// recordErrorCost is about what the front end keeps for such a record, without its message.
	recordErrorCost = 48
)

type recordError = kmsg.ProduceResponseTopicPartitionErrorRecord

// recordErrors returns the records because of which the engine has refused a batch, so that the application can send
// the others again. It returns nil if the error is about all records, or if there is no room for the list.
func (p *producing) recordErrors(err error, count int) (all []recordError) {
	told, is := errors.AsType[*wire.Error](err)
	if !is || p.resp.Version < produceRecordErrors {
		return nil
	}
	for i := range min(count, 8*len(told.Records)) {
		if told.Records[i/8]>>(i%8)&1 != 0 {
			all = append(all, recordError{RelativeOffset: int32(i), ErrorMessage: &told.Message})
		}
	}
	if len(all) == count || !p.held.TakeSpare(int64(len(all)*(recordErrorCost+len(told.Message)))) {
		return nil
	}
	return all
}
