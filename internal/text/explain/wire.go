package explain

// wireEntries are the codes of the wire protocol. docs/protocol.md section 10 describes them for client programmers.
var wireEntries = []Entry{
	{Wire(1), "the node failed",
		"An unexpected error happened in the node.",
		"Read the node's log, which has the details, and report the error."},
	{Wire(2), "malformed bytes",
		"A request has a value that makes no sense, or the client sent bytes that the node cannot decode. After such bytes, the node closes the connection.",
		"Correct what the message names. If it is about bytes, another application may use this port by mistake, or the client has a bug."},
	{Wire(3), "too large",
		"A frame, batch or record is above the limit that the message names.",
		"A stream takes records of 1 MiB by default, and up to 16 MiB with `tidewire stream edit --max-record-bytes`. " +
			"Store larger data elsewhere, and publish a reference to it. If a reader gets this error, update its client."},
	{Wire(4), "not supported",
		"The client asked for an operation, protocol version, batch format or compression that the node does not support. " +
			"Either the client and the node have different versions, or the stream cannot do this, such as having fewer partitions.",
		"Follow the message. If it names no other reason, compare `tidewire version` here and on the node, and update the older one."},
	{Wire(5), "unexpected request",
		"The client sent a request that the protocol does not allow in the current state of the connection.",
		"The client has a bug: update it. If the error remains, report it."},
	{Wire(6), "not authenticated",
		"The node could not verify who the client is.",
		"Check the credentials, and check that they belong to this cluster."},
	{Wire(7), "not allowed",
		"The client has no permission for this operation.",
		"Ask the operator of the cluster for permission, or use another identity. " +
			"If no administrator is left, docs/guides/security.md shows the way back in for whoever has ca.key."},
	{Wire(8), "idle for too long",
		"The client sent nothing during the idle timeout, or did not send HELLO in time. The node closed the connection.",
		"Connect again. A client that wants to stay connected must send PING, as the Go client does. " +
			"If the client did send it, look for a stalled process or network."},
	{Wire(9), "the node is stopping",
		"The node is shutting down and accepts no new requests. Everything that it has acknowledged is on disk.",
		"Wait until the node is back, or connect to another node. Clients do this by themselves."},
	{Wire(10), "overloaded",
		"A queue or memory limit of the node is reached, its disk is almost full, it has not finished its start, or the stream is at its rate limit. " +
			"The node refuses new requests and keeps all its data.",
		"Wait a moment, then try again. Clients do this by themselves. " +
			"If the error remains, read the node log, and check the node's memory and disk. " +
			"Under load, publish more slowly or read with fewer clients."},
	{Wire(11), "another cluster",
		"The client asked for another cluster than the one that this node belongs to.",
		"Check the address: --server, TIDEWIRE_SERVER or the context may name a node of another cluster. " +
			"If the address is right, the node may have started on an empty directory because its disk was not mounted. " +
			"Then stop the node, mount the disk, and start the node again."},
	{Wire(12), "disconnected by an operator",
		"An operator has ended the connection with `tidewire client disconnect` or in the console.",
		"Connect again. Clients do this by themselves. If it happens again, ask the operator of the cluster why."},
	{Wire(20), "unknown stream",
		"No stream has this name or captures this subject. It may have been deleted.",
		"List the streams with `tidewire stream ls`, or create one with `tidewire stream create NAME`. " +
			"`tidewire stream ls --deleted` lists deleted streams that are not purged yet, and `tidewire stream undelete NAME` restores " +
			"one."},
	{Wire(21), "the stream exists",
		"A stream with this name exists, and its configuration is not the requested one.",
		"Choose another name, or look at the existing stream with `tidewire stream show NAME`."},
	{Wire(22), "subjects overlap",
		"Another stream, which the message names, already captures one of these subjects. A subject belongs to one stream.",
		"Choose subjects that no other stream captures: `tidewire stream ls` lists them. " +
			"To restore a deleted stream whose subjects another stream has taken, first delete that other stream with `tidewire stream rm " +
			"NAME`."},
	{Wire(23), "bad name",
		"A stream name, subject or filter is not valid. Its tokens are separated by dots and must not be empty. " +
			"Only filters can have wildcards. Control characters are not allowed.",
		"Correct the name. A stream name has 1 to 128 of these characters: A-Z a-z 0-9 _ - and dot. " +
			"If a NATS client has used others, `tidewire stream ls` shows the name that commands take."},
	{Wire(24), "subject outside the stream",
		"The stream does not capture the subject of a record.",
		"Look at the subjects of the stream with `tidewire stream show NAME`. " +
			"Or give only the subject when you publish: the client then finds the right stream."},
	{Wire(25), "unknown partition",
		"The stream has no partition with this number.",
		"See how many partitions the stream has with `tidewire stream show NAME`. Their numbers start at 0."},
	{Wire(26), "not the leader",
		"Another node leads the partition, or no node does, because an election is running or too few replicas are up.",
		"Try again. Clients do this by themselves. " +
			"If the error remains, check that a majority of the nodes is running and that they can reach each other. " +
			"`tidewire stream show NAME` shows the leaders."},
	{Wire(27), "the stream has grown",
		"The stream has more partitions than the client knows, so a key may belong to another partition.",
		"Try again with the new partitions. Clients do this by themselves."},
	{Wire(28), "limit reached",
		"A limit is reached: a quota, a limit on partitions or subjects, or one on what a connection may use. Or a delay is longer than its record lives. " +
			"The message names the limit and its value.",
		"Ask for less, or close what you do not need. `tidewire quota ls` shows your quotas. Limits on one connection are settings of the node (limits.*). " +
			"How many partitions and keys a node holds follows from its memory.limit. " +
			"The limits on partitions and subjects of a stream cannot be raised."},
	{Wire(40), "bad checksum",
		"A batch changed on its way to the node: its CRC-32C is wrong.",
		"If your copy of the batch is good, send it again. " +
			"If the error comes back, suspect the memory or the network of the machines in between."},
	{Wire(41), "bad batch",
		"The node cannot decode the records of a batch, or the batch has another number of records than it says.",
		"The client has a bug: update it. If the error remains, report it."},
	{Wire(42), "bad sequence",
		"A batch overlaps partly with records that this producer has already published, or it is too old for the node to compare.",
		"The client has a bug, or two clients publish as one producer. Give each client its own producer."},
	{Wire(43), "gap in the sequence",
		"An earlier batch of this producer is missing.",
		"Send the batches again, starting at the sequence number that the node expects. Clients do this by themselves."},
	{Wire(44), "the producer was forgotten",
		"The producer published nothing for 7 days, or too many other producers have published since. " +
			"The node can no longer recognize duplicates of its records.",
		"Open a new producer. Before you send the last records again, check with `tidewire sub` which of them are stored."},
	{Wire(45), "the producer was fenced",
		"Another process has taken over this producer's id, with a higher epoch.",
		"Stop this process. The other one continues where it was."},
	{Wire(46), "too much in flight",
		"The client has sent more records without an ack than the node allows.",
		"Wait for acks before you send more. The Go client does this by itself."},
	{Wire(47), "outcome unknown",
		"The record may be stored or not. " +
			"After the client sent it, the connection was lost, the leader changed or the time ran out before an answer came. " +
			"If a stream was being created or deleted, that may be done fully, partly or not at all.",
		"Before you publish the record again, check with `tidewire sub` whether it is stored. " +
			"After another change, check its result, for example with `tidewire stream ls`. " +
			"A client that sends the record again with the same sequence number makes no duplicate."},
	{Wire(48), "not decided yet",
		"Whether the node may store the batch depends on other records that are being stored at this moment. Or a consumer is new in a stream, and another stream that may have it does not answer.",
		"Try again after the delay that the error names. Clients do this by themselves. If it lasts, `tidewire why` shows which stream does not answer."},
	{Wire(49), "other records came first",
		"The record was to be stored only at a certain offset, and that is not the next offset of its partition. Nothing was stored.",
		"Read the records that came first, and decide whether to publish at the next offset. The error names it."},
	{Wire(50), "a duplicate",
		"The partition has a record with the same id already. Nothing was stored again.",
		"There is nothing to do: the client gets an acknowledgement with the offset of the first record."},
	{Wire(51), "the key has changed",
		"The record was to be stored only if the newest record of its key was a certain one, or if the key had no value. " +
			"Another client has changed the key. Nothing was stored.",
		"Read the key again, and decide whether the change still applies."},
	{Wire(52), "the work is finished",
		"A result has arrived after its consumer had finished the record, or a line after its import had finished it. It is not stored.",
		"Nothing, if another worker or another run has done that work. Publish results before the ack or commit."},
	{Wire(53), "the import has stored another record",
		"An import with this id has stored another line with this number, so the input differs from that of an earlier run.",
		"Use another id for another input."},
	{Wire(60), "offset out of range",
		"The offset is below the first record that the partition keeps, or above the next one that it will store.",
		"Read with --from first, or look at the available offsets with `tidewire stream show NAME`."},
	{Wire(61), "data lost",
		"A range of offsets is corrupt on disk and no good copy exists, or a recovery has skipped it. Clients can continue to read after the range.",
		"`tidewire partition losses STREAM` lists the known losses. For corruption, look for the name of the file in the node's log. " +
			"To list all corruption, stop the node and run `tidewire log verify` on its data directory."},
	{Wire(62), "too much credit",
		"A subscription has given the node more credit than the protocol allows.",
		"The client has a bug: update it. If the error remains, report it."},
	{Wire(63), "the record is not held",
		"A worker acked or rejected records of a queue that it does not hold. It took longer than the queue's ack wait, or it had answered them before. " +
			"Another member may have the records now.",
		"If this happens often, give the queue a longer ack wait, let the worker extend it, or let it prefetch fewer records."},
	{Wire(64), "no longer a member",
		"A member of a consumer group has lost its membership: nothing arrived from it during its session time, another client uses its name, " +
			"or an operator moved or removed the consumer.",
		"Clients join again by themselves, unless the consumer was removed. If the error remains, look for two clients with the same member name."},
	{Wire(65), "the consumer has another kind",
		"A consumer has this name, and the request does not fit it. It has another kind, its members have other filters or lack a permission, " +
			"it has a filter whose records the member would skip, or it would read one stream together with another consumer of that name.",
		"Choose another name, or see the consumer and its members with `tidewire consumer show NAME`. " +
			"`tidewire consumer edit NAME` changes its filters."},
	{Wire(66), "nowhere to put dead letters",
		"A queue has a dead-letter subject, and no stream captures it. The queue would have to keep records that fail too often.",
		"Create the stream first, for example with `tidewire stream create dead --subject 'dead.>'`, or choose another subject."},
}
