package explain

// Errors that only the admin API returns.
const (
	BadRequest      ID = 4101
	ETagMismatch    ID = 4102
	RequestIDReused ID = 4103
	NotDeleted      ID = 4104
	NoSettings      ID = 4105
	BadSettings     ID = 4106
	NoCluster       ID = 4107
	Lockout         ID = 4108
	UnknownRule     ID = 4109
	NoTokens        ID = 4110
	UnknownConsumer ID = 4111
	NoNodeCA        ID = 4112
	UnsafeChange    ID = 4113
	UnknownClient   ID = 4114
	ClientsUnlisted ID = 4115
	GroupInUse      ID = 4116
	NotRecoverable  ID = 4117
)

var adminEntries = []Entry{
	{BadRequest, "invalid field in the request",
		"A request to the admin API has an invalid value, lacks a required one, or names a field that cannot be changed. " +
			"The answer names the field.",
		"Correct what the message names. The --help of the command says what it accepts, and docs/reference/admin-api.md what each field does."},
	{ETagMismatch, "the stream has changed",
		"The request has the etag of an older version of the stream, because another client has changed the stream. " +
			"This request changed nothing.",
		"Read the stream again and decide whether the change still applies. Then repeat the request with the new etag."},
	{RequestIDReused, "the request id was used before",
		"Another request used the same request_id within the last hour. This request changed nothing.",
		"Use a new id, such as a UUID, for each change. Use an id again only to repeat exactly the same request."},
	{NotDeleted, "the stream is not deleted",
		"Only a deleted stream can be undeleted or purged. This request changed nothing.",
		"If you want to undelete the stream, there is nothing to do. " +
			"To delete it and its data at once, run `tidewire stream rm NAME --purge`. In the API, purge it with force."},
	{NoSettings, "the node has no configuration to show",
		"An application that embeds the node has started it without a configuration loader.",
		"Start the node with `tidewire server` or `tidewire dev`."},
	{BadSettings, "the configuration cannot be reloaded",
		"The configuration that the node has read again is not valid. The node ignores all of it and continues with the old one.",
		"Correct what the message names, then reload again."},
	{NoCluster, "no information about the cluster",
		"The node runs without the part that knows the other nodes.",
		"Ask another node, or update this one."},
	{Lockout, "nobody could change the rules",
		"After this change the administrator who makes it, or everybody, would lack the admin permission on >. " +
			"The ACLs are unchanged.",
		"First give another administrator the permission: `tidewire acl allow NAME admin '>'`. " +
			"Then let that administrator make the change, which proves that the name is correct."},
	{UnknownRule, "no such rule",
		"There has never been an ACL with this number.",
		"`tidewire acl ls` shows the ACLs and their numbers."},
	{NoTokens, "the node takes no tokens",
		"A token needs an encrypted connection, and this node has no certificates.",
		"Make certificates with `tidewire cert init`, and start the node with --certs. " +
			"Without certificates, clients and nodes need no token."},
	{NoNodeCA, "no node can make certificates",
		"A node that joins with a token gets its certificate from a node that has ca.key. None of the nodes that can be reached has it.",
		"Start the node that has ca.key. Or make a certificate for the new node with `tidewire cert node NAME`, and start it with --certs and without a token."},
	{UnsafeChange, "too few nodes or replicas",
		"After this change, a stream would need more nodes than the cluster has, no node could lead a partition, or the cluster would lose the last copy of some records. " +
			"The request changed nothing.",
		"Add a node, start one that is down, undrain one, or give the stream fewer replicas: the message says what is missing. " +
			"Then repeat the command. `tidewire cluster status` shows the nodes and their problems."},
	{UnknownConsumer, "no such consumer",
		"The cluster remembers no consumer with this name. A consumer is created when a client uses it for the first time.",
		"List the consumers with `tidewire consumer ls`."},
	{UnknownClient, "no such client",
		"No client with this id is connected. An id belongs to one connection: a client that connects again gets a new one.",
		"List the clients with `tidewire client ls`."},
	{ClientsUnlisted, "a node cannot be asked about its clients",
		"Only the node to which a client is connected knows it. That node does not answer, or runs a version that cannot list its clients.",
		"`tidewire cluster status -o wide` shows the nodes and their versions. Start or update the node, and repeat the command."},
	{GroupInUse, "a Kafka group has members",
		"Kafka clients keep their offsets in memory. So nobody can move or remove a Kafka group while it has members that read its streams.",
		"Stop the clients of the group, and repeat the command. A client that was killed stays a member for its `session.timeout.ms`."},
	{NotRecoverable, "partition recovery refused",
		"`tidewire partition recover` discards all replicas but one. So it refuses a partition that has a leader or can elect one, " +
			"and one whose replicas it cannot compare. Nothing was changed.",
		"`tidewire why STREAM` says what the partition needs, if anything."},
}
