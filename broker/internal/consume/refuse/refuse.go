// Package refuse has the errors with which a node refuses a request about a consumer.
package refuse

import (
	"fmt"
	"slices"
	"time"

	"github.com/tidewire/tidewire/broker/internal/base/api"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/internal/text/prose"
	"github.com/tidewire/tidewire/proto/wire"
)

// ErrExists refuses a request that does not fit the consumer with this name.
func ErrExists(name, format string, args ...any) error {
	return &wire.Error{Code: wire.CodeConsumerExists, Consumer: name, Message: fmt.Sprintf(format, args...)}
}

// ErrUndecided asks the client to repeat a request shortly.
func ErrUndecided(format string, args ...any) error {
	return &wire.Error{Code: wire.CodeUndecided, Bits: wire.ErrorRetriable, RetryAfter: time.Second / 4, Message: fmt.Sprintf(format, args...)}
}

// ErrImported refuses a change of a partition's copy that the catalog imports. Its repetition goes to the catalog.
func ErrImported(name string) error {
	return ErrUndecided("consumer %q is moving into the catalog: repeat the call", name)
}

// ErrRemoved ends a member that returns to a removed consumer.
func ErrRemoved(name string) error {
	return &wire.Error{Code: wire.CodeFenced, Message: fmt.Sprintf(
		"consumer %q was removed while this member was away: restart the application to create it again", name)}
}

// ErrOtherKind refuses a client that takes a queue for a consumer group, or the reverse.
func ErrOtherKind(name string, has wire.ConsumerKind) error {
	return ErrExists(name, "consumer %q exists and is %s: choose another name, or remove it", name, kindNames[has])
}

// ErrOtherFilters refuses a member that may not change the filters.
func ErrOtherFilters(q *wire.Consume, has []string) error {
	return ErrExists(q.Consumer, "consumer %q has the filter %q, not %q: start the application with that, or with another name",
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
	return ErrExists(q.Consumer, "consumer %q also reads %q in stream %q, and a member with only %q would skip those records: "+
		"pass all its filters, choose another name, or change them with `%s`",
		q.Consumer, lacking, stream, q.Config.Filters, command)
}

// ErrTooManyFilters refuses a member whose filters do not fit beside those that the consumer keeps.
func ErrTooManyFilters(name string, count int) error {
	return ErrExists(name, "consumer %q would have %d filters, limit %d: remove some with `tidewire consumer edit`",
		name, count, wire.MaxStreamSubjects)
}

// ErrInUse refuses filters that do not fit those of a member.
func ErrInUse(q *wire.Consume, member string, filters []string) error {
	return ErrExists(q.Consumer, "client %s uses consumer %q with the filter %q, not %q: stop it first, or choose another name",
		member, q.Consumer, filters, q.Config.Filters)
}

// ErrWouldChange refuses to create a consumer that exists with other settings.
func ErrWouldChange(name, changes string) error {
	return ErrExists(name, "consumer %q exists, and this would change %s: "+
		"choose another name, or change it with `tidewire consumer edit`", name, changes)
}

// ErrOfKafka refuses to update a Kafka group.
func ErrOfKafka(name string) error {
	return ErrExists(name, "consumer %q is a Kafka group, whose clients have its settings", name)
}

// ErrOfNATS refuses to change the consumer of a NATS client.
func ErrOfNATS(name, changes string) error {
	return ErrExists(name, "NATS clients have made consumer %q, and this would change %s: "+
		"update it with a NATS client, or choose another name", name, changes)
}

// ErrMayExist refuses a new consumer while a stream does not answer that may have a copy of it.
func ErrMayExist(name string, in *catalog.Stream) error {
	return ErrUndecided("consumer %q is new in stream %q, and may exist in another stream that does not answer: "+
		"`tidewire why` shows an administrator which", name, in.Name)
}

// ErrMayMerge refuses new subjects while a stream does not answer.
func ErrMayMerge(st *catalog.Stream) error {
	return ErrUndecided("the new subjects of stream %q could merge two consumers with one name, and a stream that may have "+
		"one does not answer: `tidewire why` shows an administrator which", st.Name)
}

// CheckUsedHere refuses to move or pause a consumer whose clients use another cluster. The next copy would undo that.
func CheckUsedHere(st *catalog.Stream, c *api.ConsumerChange) error {
	if c.Remove || st.FromBackup() {
		return nil
	}
	return st.RefusesConsumers()
}

// ErrFilterChanged has a client join again.
func ErrFilterChanged(consumer string) error {
	return &wire.Error{Code: wire.CodeFenced, Bits: wire.ErrorRetriable, Message: fmt.Sprintf("consumer %q has got another filter: consume again", consumer)}
}

var kindNames = map[wire.ConsumerKind]string{wire.KindPositions: "a consumer group", wire.KindQueue: "a queue"}
