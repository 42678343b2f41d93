package define

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrRemoved ends a member that returns to a removed consumer.
func ErrRemoved(name string) error {
	return &wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf(
		"consumer %q was removed while this member was away: restart the application to create it again", name)}
}

// ErrOtherKind refuses a client that takes a queue for a consumer group, or the reverse.
func ErrOtherKind(name string, has wire.ConsumerKind) error {
	return consume.ErrExists(name, "consumer %q exists and is %s: choose another name, or remove it", name, kindNames[has])
}

// ErrOtherFilters refuses a member that may not change the filters.
func ErrOtherFilters(q *wire.Consume, has []string) error {
	return consume.ErrExists(q.Consumer, "consumer %q has the filter %q, not %q: start the application with that, or with another name",
		q.Consumer, has, q.Config.Filters)
}

// ErrLeavesOut refuses a member that lacks filters whose records are in a stream that it reads. The advised command keeps the
// filters in waiting, whose records are in other streams. withStream says that the name alone does not identify the consumer.
func ErrLeavesOut(q *wire.Consume, lacking, waiting []string, stream string, withStream bool) error {
	command := "tidewire consumer edit " + prose.QuoteArg(q.Consumer)
	if withStream {
		command += " --stream " + prose.QuoteArg(stream)
	}
	for _, f := range slices.Concat(q.Config.Filters, waiting) {
		command += " --filter " + prose.QuoteArg(f)
	}
	return consume.ErrExists(q.Consumer, "consumer %q also reads %q in stream %q, and a member with only %q would skip those records: "+
		"pass all its filters, choose another name, or change them with `%s`",
		q.Consumer, lacking, stream, q.Config.Filters, command)
}

// ErrTooManyFilters refuses a member whose filters do not fit beside those that the consumer keeps.
func ErrTooManyFilters(name string, count int) error {
	return consume.ErrExists(name, "consumer %q would have %d filters, limit %d: remove some with `tidewire consumer edit`",
		name, count, wire.MaxStreamSubjects)
}

// ErrInUse refuses filters that do not fit those of a member.
func ErrInUse(q *wire.Consume, member string, filters []string) error {
	return consume.ErrExists(q.Consumer, "client %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name",
		member, q.Consumer, filters, q.Config.Filters)
}

// ErrWouldChange refuses to create a consumer that exists with other settings.
func ErrWouldChange(name, changes string) error {
	return consume.ErrExists(name, "consumer %q exists, and this would change %s: "+
		"choose another name, or change it with `tidewire consumer edit`", name, changes)
}

// ErrOfKafka refuses to update a Kafka group.
func ErrOfKafka(name string) error {
	return consume.ErrExists(name, "consumer %q is a Kafka group, whose clients have its settings", name)
}

// ErrOfNATS refuses to change the consumer of a NATS client.
func ErrOfNATS(name, changes string) error {
	return consume.ErrExists(name, "NATS clients have made consumer %q, and this would change %s: "+
		"update it with a NATS client, or choose another name", name, changes)
}

// ErrMayExist refuses a new consumer while a stream does not answer that may have a copy of it.
func ErrMayExist(name string, in *catalog.Stream) error {
	return consume.ErrUndecided("consumer %q is new in stream %q, and may exist in another stream that does not answer: "+
		"`tidewire why` shows an administrator which", name, in.Name)
}

// ErrMayMerge refuses new subjects while a stream does not answer.
func ErrMayMerge(st *catalog.Stream) error {
	return consume.ErrUndecided("the new subjects of stream %q could merge two consumers with one name, and a stream that may have "+
		"one does not answer: `tidewire why` shows an administrator which", st.Name)
}

var kindNames = map[wire.ConsumerKind]string{wire.KindPositions: "a consumer group", wire.KindQueue: "a queue"}
