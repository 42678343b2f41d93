package define

import (
	"fmt"
	"slices"

	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// errRemoved ends a member that returns to a removed consumer.
func errRemoved(name string) error {
	return &wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf(
		"consumer %q was removed while this member was away: restart the application to create it again", name)}
}

// errOtherKind refuses a client that takes a queue for a consumer group, or the reverse.
func errOtherKind(name string, has wire.ConsumerKind) error {
	return consume.ErrExists(name, "consumer %q exists and is %s: choose another name, or remove it", name, kindNames[has])
}

// errOtherFilters refuses a member that may not change the filters.
func errOtherFilters(q *wire.Consume, has []string) error {
	return consume.ErrExists(q.Consumer,
		"consumer %q has the filter %q, not %q: start the application with that, or with another name",
		q.Consumer, has, q.Config.Filters)
}

// errLeavesOut refuses a member that lacks some filters of its consumer. skipped has those whose records are in a
// stream that it reads. elsewhere has those whose records are in other streams, which the suggested command keeps.
// withStream says that the name alone does not identify the consumer.
func errLeavesOut(q *wire.Consume, skipped, elsewhere []string, stream string, withStream bool) error {
	command := "tidewire consumer edit " + prose.QuoteArg(q.Consumer)
	if withStream {
		command += " --stream " + prose.QuoteArg(stream)
	}
	for _, f := range slices.Concat(q.Config.Filters, elsewhere) {
		command += " --filter " + prose.QuoteArg(f)
	}
	return consume.ErrExists(q.Consumer,
		"consumer %q also reads %q in stream %q, and a member with only %q would skip those records: "+
			"pass all its filters, choose another name, or change them with `%s`",
		q.Consumer, skipped, stream, q.Config.Filters, command)
}

// errTooManyFilters refuses a member whose filters do not fit beside those that the consumer keeps.
func errTooManyFilters(name string, count int) error {
	return consume.ErrExists(name, "consumer %q would have %d filters, limit %d: remove some with `tidewire consumer edit`",
		name, count, wire.MaxStreamSubjects)
}

// errInUse refuses filters that do not fit those of a member.
func errInUse(q *wire.Consume, member string, filters []string) error {
	return consume.ErrExists(q.Consumer,
		"client %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name",
		member, q.Consumer, filters, q.Config.Filters)
}

// errWouldChange refuses to create a consumer that exists with other settings.
func errWouldChange(name, changes string) error {
	return consume.ErrExists(name, "consumer %q exists, and this would change %s: "+
		"choose another name, or change it with `tidewire consumer edit`", name, changes)
}

// errOfKafka refuses to update a Kafka group.
func errOfKafka(name string) error {
	return consume.ErrExists(name, "consumer %q is a Kafka group, whose clients have its settings", name)
}

// errOfNATS refuses to change the consumer of a NATS client.
func errOfNATS(name, changes string) error {
	return consume.ErrExists(name, "NATS clients have made consumer %q, and this would change %s: "+
		"update it with a NATS client, or choose another name", name, changes)
}

// errMayExist refuses a new consumer because a stream that may have a copy of it does not answer.
func errMayExist(name string, in *catalog.Stream) error {
	return consume.ErrUndecided("consumer %q is new in stream %q, and may exist in another stream that does not answer: "+
		"`tidewire why` shows an administrator which", name, in.Name)
}

// errMayMerge refuses new subjects while a stream does not answer.
func errMayMerge(st *catalog.Stream) error {
	return consume.ErrUndecided(
		"the new subjects of stream %q could merge two consumers with one name, and a stream that may have "+
			"one does not answer: `tidewire why` shows an administrator which", st.Name)
}

var kindNames = map[wire.ConsumerKind]string{wire.KindPositions: "a consumer group", wire.KindQueue: "a queue"}
