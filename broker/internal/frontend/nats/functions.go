package nats

import "strings"

// function is one request type of the JetStream API.
type function struct {
	name string // the part of the subject after apiPrefix
	// args is the least number of subject tokens after name. The last argument includes all further tokens.
	args int
	// answer is the "type" of the JSON answer, without the common prefix. If it is empty, serve sends the answer itself.
	answer string
	// number is the err_code of errors that have none of their own.
	number int
	// serve returns the fields of the answer besides its type. Errors: *jsapi.Error, or any error of the node.
	serve func(*call) (any, error)
	// quick functions do not wait, so they run before the client's next operation is read.
	quick bool
	// anywhere functions do not need the leader of their stream.
	anywhere bool
	// refusal says why the function is not served, and what to do instead. If it is set, only name is set too.
	refusal string
}

// Refusals that several functions share.
const (
	ownBackups   = "its files have another format; use `tidewire backup`"
	noTemplates  = "templates are deprecated; create each stream"
	ownPlacement = "its catalog places replicas and leaders; see `tidewire cluster --help` and `tidewire node --help`"
)

// functions has, by name, each function of the NATS server version in jsapi.Version, and CONSUMER.RESET.
// init fills it to avoid an initialization cycle: the functions deliver messages, which uses streamOf, which reads the map.
var functions = make(map[string]*function)

func init() {
	for _, f := range []*function{
		{name: "INFO", answer: "account_info_response", serve: (*call).accountInfo},

		{name: "STREAM.CREATE", args: 1, answer: "stream_create_response", number: 10052, serve: (*call).createStream},
		{name: "STREAM.UPDATE", args: 1, answer: "stream_update_response", number: 10052, serve: (*call).updateStream},
		{name: "STREAM.DELETE", args: 1, answer: "stream_delete_response", number: 10050, anywhere: true, serve: (*call).deleteStream},
		{name: "STREAM.INFO", args: 1, answer: "stream_info_response", serve: (*call).streamInfo},
		{name: "STREAM.LIST", answer: "stream_list_response", serve: (*call).listStreams},
		{name: "STREAM.NAMES", answer: "stream_names_response", serve: (*call).nameStreams},
		{name: "STREAM.PURGE", args: 1, answer: "stream_purge_response", number: 10110, serve: (*call).purgeStream},

		{name: "STREAM.MSG.GET", args: 1, answer: "stream_msg_get_response", serve: (*call).getMessage},
		{name: "STREAM.MSG.DELETE", args: 1, answer: "stream_msg_delete_response", number: 10057, serve: (*call).deleteMessage},
		{name: "DIRECT.GET", args: 1, serve: (*call).getDirect},

		{name: "CONSUMER.CREATE", args: 1, answer: "consumer_create_response", number: 10012, serve: (*call).createConsumer},
		{name: "CONSUMER.DURABLE.CREATE", args: 2, answer: "consumer_create_response", number: 10012, serve: (*call).createConsumer},
		{name: "CONSUMER.INFO", args: 2, answer: "consumer_info_response", serve: (*call).consumerInfo},
		{name: "CONSUMER.DELETE", args: 2, answer: "consumer_delete_response", serve: withLockedConsumer((*call).deleteConsumer)},
		{name: "CONSUMER.PAUSE", args: 2, answer: "consumer_pause_response", serve: withLockedConsumer((*call).pauseConsumer)},
		{name: "CONSUMER.RESET", args: 2, answer: "consumer_reset_response", serve: withLockedConsumer((*call).resetConsumer)},
		{name: "CONSUMER.LIST", args: 1, answer: "consumer_list_response", serve: (*call).listConsumers},
		{name: "CONSUMER.NAMES", args: 1, answer: "consumer_names_response", serve: (*call).nameConsumers},
		{name: "CONSUMER.MSG.NEXT", args: 2, quick: true, serve: (*call).next},

		{name: "STREAM.SNAPSHOT", refusal: ownBackups},
		{name: "STREAM.RESTORE", refusal: ownBackups},
		{name: "STREAM.TEMPLATE.CREATE", refusal: noTemplates},
		{name: "STREAM.TEMPLATE.NAMES", refusal: noTemplates},
		{name: "STREAM.TEMPLATE.INFO", refusal: noTemplates},
		{name: "STREAM.TEMPLATE.DELETE", refusal: noTemplates},
		{name: "STREAM.PEER.REMOVE", refusal: ownPlacement},
		{name: "STREAM.LEADER.STEPDOWN", refusal: ownPlacement},
		{name: "META.LEADER.STEPDOWN", refusal: ownPlacement},
		{name: "SERVER.REMOVE", refusal: ownPlacement},
		{name: "ACCOUNT.STREAM.MOVE", refusal: ownPlacement},
		{name: "ACCOUNT.STREAM.CANCEL_MOVE", refusal: ownPlacement},
		{name: "CONSUMER.LEADER.STEPDOWN", refusal: "a consumer has the leader of its stream"},
		{name: "CONSUMER.UNPIN", refusal: "there are no priority groups; use a consumer for each group"},
		{name: "ACCOUNT.PURGE", refusal: "there are no accounts; delete each stream"},
	} {
		functions[f.name] = f
	}
}

// maxWords is how many tokens the name of a function has at most.
const maxWords = 3

// functionOf returns the function that a subject names after apiPrefix, and the tokens that follow. It
// returns nil if there is none.
func functionOf(name string) (*function, []string) {
	words := strings.Split(name, ".")
	for n := min(len(words), maxWords); n > 0; n-- {
		if f := functions[strings.Join(words[:n], ".")]; f != nil {
			return f, words[n:]
		}
	}
	return nil, nil
}
