package kafka

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/tidewire/tidewire/proto/wire"
)

const (
	// produceRecordErrors is the first version of Produce whose response can name records.
	produceRecordErrors = 8
	// recordErrorCost is about how many bytes the front end keeps for such a record, without its message.
	recordErrorCost = 48
)

type recordError = kmsg.ProduceResponseTopicPartitionErrorRecord

// recordErrors lists the records that made the engine refuse a batch of count records, so that the application can send
// the others again. It returns nil if the error concerns all records, or if there is no memory for the list.
func (p *produceRequest) recordErrors(err error, count int) (all []recordError) {
	wireErr, is := errors.AsType[*wire.Error](err)
	if !is || p.resp.Version < produceRecordErrors {
		return nil
	}
	// wireErr.Records is a bitmap with one bit for each record.
	for i := range min(count, 8*len(wireErr.Records)) {
		if wireErr.Records[i/8]>>(i%8)&1 != 0 {
			all = append(all, recordError{RelativeOffset: int32(i), ErrorMessage: &wireErr.Message})
		}
	}
	if len(all) == count || !p.requestMemory.TakeSpare(int64(len(all)*(recordErrorCost+len(wireErr.Message)))) {
		return nil
	}
	return all
}
