package explain

// Other errors of the command line.
const (
	Unexpected       ID = 6000
	Usage            ID = 6001
	UnknownVerb      ID = 6002
	OutputFailed     ID = 6003
	NotStored        ID = 6004
	NotAllStored     ID = 6005
	LineTooLong      ID = 6006
	InputFailed      ID = 6007
	NoAck            ID = 6008
	OffsetOfMany     ID = 6009
	OffsetBeyond     ID = 6010
	ReadingStopped   ID = 6011
	BenchInterrupted ID = 6012
	BenchUnfinished  ID = 6013
	DiskNotMeasured  ID = 6014
	NotConfirmed     ID = 6015
	NoData           ID = 6016
	CannotLook       ID = 6017
	NodeRuns         ID = 6018
	LookingStopped   ID = 6019
	NoTemporary      ID = 6020
	DemoInterrupted  ID = 6021
	DemoFailed       ID = 6022
	StreamRequest    ID = 6023
	UnknownError     ID = 6025
	UnknownContext   ID = 6026
	ContextExists    ID = 6027
	ContextFile      ID = 6028
	NoPrevious       ID = 6029
	Protected        ID = 6030
	EditorFailed     ID = 6031
	NotWritten       ID = 6033
	NodeRequest      ID = 6034
	NotReady         ID = 6035
	TooFew           ID = 6036
	NodesNotStarted  ID = 6037
	StillWrong       ID = 6038
	NoRecord         ID = 6039
	ConsumerRequest  ID = 6040
	SomeConsumers    ID = 6041
	UnknownName      ID = 6042
	AmbiguousName    ID = 6043
	CannotStop       ID = 6044
	AccessRequest    ID = 6050
	UnknownToken     ID = 6051
	NotErased        ID = 6052
	ChangeRefused    ID = 6065
	StalePreview     ID = 6066
	BackupFailed     ID = 6070
	UnknownBackup    ID = 6071
	DamagedBackup    ID = 6072
	BackupStore      ID = 6073
	BackupLocked     ID = 6074
	RestoreOver      ID = 6075
	MirrorFailed     ID = 6080
	MirrorAnew       ID = 6081
	MirrorTaken      ID = 6082
	MirrorUnsaved    ID = 6083
	WrongFile        ID = 6085
	CannotApply      ID = 6086
	QuotaRate        ID = 6089
	KVRequest        ID = 6090
	UnknownKey       ID = 6091
	KeyChanged       ID = 6092
	OtherInput       ID = 6093
	ClientRequest    ID = 6095
	NoRouteToLeader  ID = 6096
	CommandFailed    ID = 6110
)

var commandEntries = []Entry{
	{Unexpected, "unexpected error",
		"An error happened that the command cannot explain better.",
		"Read the reason beside it. If that does not help, report the error."},
	{Usage, "wrong usage",
		"An argument or flag of the command is missing, unknown or has an invalid value.",
		"See the command's --help."},
	{UnknownVerb, "unknown command",
		"There is no command with this name.",
		"`tidewire --help` lists the commands."},
	{OutputFailed, "output not written",
		"The command could not write to standard output. The disk is full, or the process that reads the output has exited.",
		"Free space, or find out why the reading process exited. Then run the command again."},
	{CommandFailed, "command of --exec failed",
		"`tidewire sub --exec` has stopped at a record, because its command failed or could not run. The record is neither committed nor acked.",
		"Correct the command, and run `tidewire sub` again. With --as or --queue, the record is redelivered."},
	{NotStored, "record not stored",
		"The record could not be published, for the reason that the message gives.",
		"Correct that and publish the record again. If it may already be stored, check first with `tidewire sub`."},
	{NotAllStored, "not every line stored",
		"Publishing stopped early, for the reason that the message gives. The message also says which lines are stored.",
		"Correct that, and continue from the first line that is not stored. With --id, repeat the command with the whole input."},
	{LineTooLong, "line too long",
		"A line of the input is longer than a record can be. Publishing stops at this line. Earlier lines are stored.",
		"Raise the limit with `tidewire stream edit --max-record-bytes`, split the line, or store it elsewhere and publish a reference to it."},
	{InputFailed, "input not read",
		"The command could not read standard input to its end.",
		"Find out why the input ended, and continue from the line that the message names. With --id, repeat the command with the whole input."},
	{NoAck, "no ack in time",
		"The command sent records, and the node acknowledged none of them within --timeout.",
		"Check that the node is running and not overloaded. Its log says more. A longer --timeout waits longer."},
	{OffsetOfMany, "offset for several partitions",
		"The filter selects several partitions, and each of them has its own offsets.",
		"Choose one with --partition, or give a time in place of the offset."},
	{OffsetBeyond, "offset beyond the end",
		"The partition ends before this offset. No record has it, and the next record will not have it either.",
		"Give an offset that the partition keeps, or --from first, last, next or a time."},
	{ReadingStopped, "reading stopped",
		"Reading ended early, for the reason that the message gives.",
		"Correct that. With --from you can continue where reading ended."},
	{BenchInterrupted, "nothing measured",
		"The benchmark was stopped before it had measured anything.",
		"Let it run longer than its --warmup. If the node acknowledged nothing at all, `tidewire health` shows why."},
	{BenchUnfinished, "benchmark not finished",
		"The benchmark ended early, for the reason that the message gives.",
		"Correct that and run the benchmark again. The figures of an unfinished run mean nothing."},
	{DiskNotMeasured, "disk not measured",
		"The benchmark could not write and sync a file in the directory of --disk.",
		"Give --disk a directory that you may write to."},
	{NotConfirmed, "not confirmed",
		"The answer to the question was not yes, so nothing was done.",
		"To go ahead, run the command again and answer y."},
	{NoData, "no data found",
		"The directory is missing, is a file, or has no log.",
		"Name a node's data directory, or the directory of one partition in it (DIR/partitions/1)."},
	{CannotLook, "data not readable",
		"The command could not open a file or directory for reading. That does not mean that its content is corrupt.",
		"Run the command as the user that runs the node."},
	{NodeRuns, "a node uses the directory",
		"A running node holds the lock of the directory. Data that the node is just writing would look like corruption.",
		"Stop the node first, or copy the directory and look at the copy."},
	{LookingStopped, "log not read to its end",
		"The command could not read a log to its end. " +
			"The reason is not corrupt data, which it reports and skips, but a read that failed.",
		"Check the disk (dmesg), and try again."},
	{NoTemporary, "no temporary directory",
		"The command could not create a temporary directory.",
		"Free space there, or name another directory with TMPDIR."},
	{DemoInterrupted, "demo interrupted",
		"The demo was stopped before its end.",
		"There is nothing to do: the demo has stopped its node and removed its files."},
	{DemoFailed, "demo failed",
		"A step of the demo did not have the expected result.",
		"Look at the node's log and data, which the demo has kept, and report the error."},
	{StreamRequest, "stream request failed",
		"The node did not carry out a request about a stream, for the reason that the message gives.",
		"Correct that and try again. Repeating the request does no harm."},
	{UnknownError, "no such error",
		"This version has no error with that number.",
		"`tidewire explain ls` lists all errors. Only a newer version can explain the errors that it has added."},
	{UnknownContext, "no such context",
		"There is no context with this name.",
		"List the contexts with `tidewire context ls`, or add one with `tidewire context add NAME --server ADDRESS`."},
	{ContextExists, "the context exists",
		"There is already a context with this name.",
		"Choose another name, or change the existing context with `tidewire context edit NAME`."},
	{ContextFile, "contexts not readable",
		"The command cannot read or write the file with the contexts, or the content of the file is not valid.",
		"Correct the file by hand, or remove it and add the contexts again."},
	{NoPrevious, "no previous context",
		"No context was selected before the current one.",
		"Name one: `tidewire context select NAME`."},
	{Protected, "protected",
		"The node belongs to a protected context. To remove data, you must confirm with the name of the stream. " +
			"To remove the context itself, you must confirm with the name of the context.",
		"Type the name when asked, or give --yes=NAME."},
	{EditorFailed, "editor failed",
		"The editor in VISUAL or EDITOR ended with an error, so nothing was changed.",
		"Give the changes as flags, or set EDITOR."},
	{NotWritten, "file not written",
		"The command could not write a file.",
		"Name another directory, or free space in this one."},
	{NodeRequest, "node request failed",
		"The node did not carry out a request about itself, for the reason that the message gives.",
		"Correct that and try again. Repeating the request does no harm."},
	{NotReady, "the node is not ready",
		"The node answers, but some of its checks fail. The message names them and the reasons. " +
			"The node may refuse publishes to some streams, or to all.",
		"Fix what the message names. " +
			"`tidewire why` finds the cause, and docs/guides/monitoring.md explains each check. " +
			"`tidewire health --wait 1m` waits until the node is ready."},
	{TooFew, "fewer records than asked for",
		"--no-follow reads only the records that exist, and there are fewer of them than --count asks for. " +
			"The command has printed them.",
		"Ask for fewer, or leave out --no-follow to wait for the others."},
	{NodesNotStarted, "the nodes were not started",
		"One of the nodes of `tidewire dev --nodes` did not become ready, for the reason that the message gives. " +
			"The other nodes were stopped.",
		"Correct that and start them again. The log of each node is beside its data."},
	{StillWrong, "something is wrong with the cluster",
		"`tidewire cluster status --wait` waited until its time was over, and the cluster still has a problem. The status names it.",
		"Do as the status says. A longer --wait gives a node more time to catch up."},
	{NoRecord, "line is not a record",
		"`tidewire pub --from-json` read a line that is not a record as `tidewire sub --json` prints it. Publishing stops at this line. Earlier lines are stored.",
		"Correct the line. It must be one JSON object with the fields that docs/reference/output.md lists for `tidewire sub`. For plain JSON events, give --events instead. To publish lines that are not JSON, give neither flag."},
	{CannotStop, "the node cannot stop now",
		"Without the node, some partitions or the catalog would have no majority of replicas that can store records. `tidewire cluster can-stop` names them, and the nodes that are the cause.",
		"Leave the node running, and fix the other nodes. With --wait, the command exits as soon as the node can stop."},
	{AccessRequest, "request about rules or tokens failed",
		"The node did not carry out a request about ACLs, quotas or tokens, for the reason that the message gives.",
		"Correct that and try again."},
	{UnknownToken, "no such token",
		"The cluster has no token with this id. It may have expired, or somebody may have revoked it before.",
		"`tidewire token ls` shows the tokens that are valid."},
	{ConsumerRequest, "consumer request failed",
		"The node did not carry out a request about a consumer, for the reason that the message gives.",
		"Correct that and try again. Repeating the request does no harm."},
	{SomeConsumers, "the list may lack consumers",
		"Some partitions have no leader that answers. `tidewire consumer ls` lists the consumers of all others.",
		"`tidewire cluster status` says which nodes are down: start them. If none is, the replicas elect a leader by themselves, usually within seconds."},
	{UnknownName, "unknown name",
		"`tidewire why` found no stream, consumer or node with this name, or you may not see it.",
		"`tidewire top --once` lists all streams, consumers and nodes."},
	{AmbiguousName, "ambiguous name",
		"The name that `tidewire why` got fits more than one of a stream, a consumer and a node.",
		"Give the kind before the name, as in `tidewire why consumer NAME`."},
	{NotErased, "records are not erased everywhere yet",
		"`tidewire stream purge` has begun to erase records, and a replica still has them on its disk. The message says which one, and why. " +
			"The erasure continues without the command.",
		"If a node is down, start it: it erases the records when it is back. If its disk is full, free some space. To see whether all are gone, run the same command again."},
	{BackupFailed, "a backup command failed",
		"`tidewire backup` has not finished its work, for the reason that the message gives. Earlier backups are unchanged.",
		"Correct that and run the same command again: it continues where this one has ended."},
	{UnknownBackup, "there is no such backup",
		"The repository has no backup of this name, or none at all.",
		"`tidewire backup ls REPOSITORY` lists the backups. Check the address of the repository, including the prefix in a bucket."},
	{DamagedBackup, "the backup is damaged",
		"Objects of a backup are missing or were changed. The message names them by stream, partition and offsets. Later backups may use the same objects.",
		"If a copy of the repository has the objects, copy them back. Otherwise restore the streams that are intact, or an older backup, and run " +
			"`tidewire backup create --full`, which reads all records from the cluster again."},
	{BackupStore, "the store of the backups cannot be used",
		"The directory or bucket refuses access, is full, or does not answer.",
		"Correct what the reason names, such as the address, and run the same command again. A backup or a restore continues where it has ended."},
	{BackupLocked, "another backup command is running",
		"Only one command at a time can change a backup repository. The message names the other one.",
		"Wait until it has ended. If it has died, the repository is free again after a minute."},
	{RestoreOver, "a stream of that name exists",
		"`tidewire backup restore` never writes into a stream that exists, because its records would get in the way.",
		"Restore it under another name with --stream NAME --as OTHER. Or delete the stream first with `tidewire stream rm`, which can be undone for a day."},
	{MirrorFailed, "mirror failed",
		"`tidewire mirror` cannot continue, for the reason that the message gives. The records that it has copied stay.",
		"Correct that and run the same command again: it continues. docs/guides/mirror.md lists the permissions that it needs."},
	{MirrorAnew, "the source is another stream",
		"The source does not continue the records of the mirror: it was deleted and created again, it has lost records, or --from leads to another server.",
		"Check --from. Keep the mirror with `tidewire mirror promote`, or delete it with `tidewire stream rm` and mirror the source again."},
	{MirrorTaken, "the stream is no mirror",
		"The target has a stream of that name that is not a mirror, or has been promoted. `tidewire mirror` never writes into such a stream.",
		"Check --to. The stream may have the only copy of some records: save them with `tidewire sub --json` before you delete it."},
	{MirrorUnsaved, "records are only at the old primary",
		"The old primary has acknowledged records that the standby never got, or that its limits drop. A failback changes their streams only after it has saved them.",
		"Run the failback again with --save DIR. `tidewire pub --from-json` publishes the saved files."},
	{QuotaRate, "slowed down by a quota",
		"The node did not answer within --timeout. This client or others of its role have reached a rate of their quota, or the stream is at its rate limit.",
		"Wait, or give a longer --timeout. `tidewire quota ls` shows a quota, and `tidewire stream show` a rate limit. An administrator can raise either."},
	{KVRequest, "key-value request failed",
		"The node did not carry out a request of `tidewire kv`, for the reason that the message gives.",
		"Correct that and try again."},
	{UnknownKey, "the key has no value",
		"Nobody has stored a value for this key, or somebody has deleted it.",
		"`tidewire kv ls NAME` lists the keys."},
	{KeyChanged, "the key has changed",
		"`tidewire kv put` with --create or --revision stores a value only if nobody else has changed the key. Somebody has, so nothing was stored.",
		"Read the current value with `tidewire kv get NAME KEY --json`, and decide again."},
	{ChangeRefused, "not allowed through mcp",
		"`tidewire mcp` makes no change that can delete or skip records, and none that is missing from its list of safe changes.",
		"An operator can make the change with the command line."},
	{StalePreview, "preview not valid",
		"`tidewire mcp` makes a change only once, within 10 minutes of its preview, and only while all that the preview has shown still holds. It has changed nothing.",
		"Ask for a new preview, check it, and confirm that one."},
	{WrongFile, "the file for apply is wrong",
		"`tidewire apply` cannot read its file, or the file has the mistakes that the message names, each with its line. The command has changed nothing.",
		"Correct the file. `tidewire apply --help` lists the keys, and `tidewire export` writes a file to begin with."},
	{CannotApply, "the cluster cannot match the file",
		"The file of `tidewire apply` asks for changes that are not possible, such as fewer partitions. The message names each. The command has changed nothing.",
		"Correct the file. `tidewire export` shows what the cluster has."},
	{OtherInput, "id of another input",
		"The stream remembers other lines under the --id of `tidewire pub`, or the input is shorter than those. The same lines with another key or placement count as other lines.",
		"Give each input its own id, such as one with the date. To continue an import, repeat its command with the whole input."},
	{ClientRequest, "request about clients failed",
		"The node did not carry out a request of `tidewire client`, for the reason that the message gives.",
		"Correct that and try again."},
	{NoRouteToLeader, "leader out of reach",
		"A node answers, but the leader of a partition does not: neither at the address that it advertises, nor through those of --server.",
		"`tidewire cluster status` shows whether the node runs. A load balancer must spread connections over all nodes, without affinity."},
}
