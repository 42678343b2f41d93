package explain

// Reasons why a node does not start (from 3000), and why a running node stops or refuses (from 4000).
const (
	DataDirInUse    ID = 3001
	DataDirForeign  ID = 3002
	DataDirVersion  ID = 3003
	DataDirDamaged  ID = 3004
	DataDirReadOnly ID = 3005
	DataDirNoDir    ID = 3006
	DataDirDenied   ID = 3007
	DataDirUnread   ID = 3008

	AddressInUse   ID = 3010
	AddressRefused ID = 3011

	ClusterRefused ID = 3020
	ClusterSecret  ID = 3021
	Certificates   ID = 3022
	CertsForgotten ID = 3023
	NodeRemoved    ID = 3024
	Issuers        ID = 3025
	ClusterTooOld  ID = 3026

	RecoveryRefused ID = 3030

	NodeFailed        ID = 4000
	WriteFailed       ID = 4001
	DiskFull          ID = 4002
	ReadOnlyDisk      ID = 4003
	DataDirLost       ID = 4004
	CatalogUnreadable ID = 4005
	DiskAlmostFull    ID = 4010
	StoppedBadly      ID = 4020
	StoppedAtOnce     ID = 4021
)

var nodeEntries = []Entry{
	{DataDirInUse, "the data directory is in use",
		"Another process, which the message names, uses the data directory. Two processes would destroy the data.",
		"Stop that process first, or name another directory."},
	{DataDirForeign, "the data directory does not belong to a node",
		"The directory has other files and no node.json, or it has files of another cluster or partition.",
		"Name an empty directory, or restore the files that belong there."},
	{DataDirVersion, "the data directory is from another version",
		"Another version of Tidewire wrote the data directory, and this version cannot read all of it. " +
			"Nothing is corrupt, and this version changed nothing.",
		"Run the version that wrote it."},
	{DataDirDamaged, "the data directory is damaged",
		"A file that the node needs is missing, has a wrong checksum or does not fit the other files. The node left that file as it is.",
		"Copy the data directory to a safe place, then run `tidewire log verify DIR`, which names the corrupt files. " +
			replaceInCluster + "On a standalone node, you can restore a single sealed segment from a copy of the same node. " +
			"That is a .seg file that has an .idx file with the same number beside it, both here and in the copy. " +
			"Never restore single manifests, snapshots or votes. In all other cases restore the entire directory. " +
			"It then lacks the records that were stored after the copy was made."},
	{DataDirReadOnly, "the data directory is on a read-only file system",
		"The file system is mounted read-only. The kernel may have done that after an error (see dmesg).",
		"Name a directory that the node can write to. Or check the file system and mount it for writing."},
	{DataDirNoDir, "the data directory is not a directory",
		"The path or a part of it is a file. Or its file system cannot have new directories, such as /proc.",
		"Name a directory on the file system of a disk."},
	{DataDirDenied, "the data directory is not writable",
		"The user that runs the node has no permission to write there.",
		"Give the directory to that user, or name another one."},
	{DataDirUnread, "the disk cannot be read",
		"The kernel reported an error when the node read one of the files that it had written last. " +
			"That file may have the last acknowledged records. The node changed nothing.",
		"Check the disk (dmesg, SMART), its cable and its volume, then start the node again. " +
			"If the file stays unreadable, copy the data directory to a safe place. " +
			replaceInCluster + "On a standalone node, replace the file with a copy that has zeros in place of the unreadable parts, as ddrescue makes it. " +
			"The acknowledged records in those parts are then lost, and the node serves all others. " +
			"If the file is in catalog/, restore that directory from a copy instead."},
	{AddressInUse, "the address is in use",
		"Another process listens on the address, perhaps another node.",
		"Stop that process, or give another address with --listen. Port 0 takes any free port."},
	{AddressRefused, "the address cannot be used",
		"The address does not belong to this machine, or this user is not allowed to use its port.",
		"With --listen, give an address of this machine and a port above 1023."},
	{ClusterRefused, "the cluster refuses this node",
		"The node's data belong to another cluster, are an old copy, or belong to a node that was replaced. " +
			"Or its certificate is revoked, or it wants to join at the address of another node. " +
			"The cluster refuses such a node, because a node that has forgotten acknowledged records could make all nodes lose them. " +
			"Nothing was changed.",
		"Do as the message says. If the node's disk is lost, start the node on an empty directory with --join and --replace NODE. " +
			"`tidewire cluster status` shows the numbers of the nodes."},
	{ClusterTooOld, "the cluster is too old for this version",
		"This version works only with nodes of 0.3.0 or later, and needs data format 21. Another node is older, or holds an " +
			"older format with cluster.max-format. The version that ran before can still use the data directory.",
		"Stop all nodes and start them with this version. For an upgrade without downtime, first upgrade all nodes to 0.3.0, " +
			"and remove a cluster.max-format below 21."},
	{ClusterSecret, "the cluster's secret is missing or wrong",
		"The nodes of a cluster recognize each other by a shared secret. This node has none, or another one.",
		"If the cluster has certificates, the secret is beside them: name their directory with --certs. " +
			"Otherwise give every node the same cluster.secret of at least 16 characters, in its configuration file or in TIDEWIRE_CLUSTER_SECRET."},
	{Issuers, "a file of an issuer cannot be used",
		"The file in keys, ca or token-file of the setting auth.issuers is missing, or does not have what the node expects. The message says which.",
		"Correct the path or the file. keys needs a JSON Web Key Set, ca certificates in PEM format, and token-file a JWT."},
	{Certificates, "the node's certificates cannot be used",
		"A file in the node's directory of certificates is missing or corrupt, has expired, or belongs to another CA or to a client. " +
			"Or the node has a token to get certificates, and the cluster does not accept the token. The message says which.",
		"Make a certificate for the node with `tidewire cert node NAME`, copy its directory to this machine, and name it with --certs. " +
			"Or make a token with `tidewire token create --node`, and start the node with --join and --token. " +
			"`tidewire cert ls` shows the certificates in a directory and when they expire."},
	{CertsForgotten, "the node ran with certificates before",
		"The data directory belongs to a node that ran with certificates, and this time the node has none. " +
			"Without them, everybody who reaches the node could do everything.",
		"Name the directory of the certificates with --certs, with TIDEWIRE_CERTS or in the configuration file. " +
			"If they are lost, make new ones with `tidewire cert node NAME`. " +
			"To run the node without certificates from now on, and let everybody do everything, give --insecure."},
	{NodeRemoved, "this node has left the cluster",
		"An operator has removed the node with `tidewire cluster remove` or `tidewire cluster replace`. Its replicas are on other nodes. " +
			"The cluster never accepts its data again.",
		"Stop the service and delete the data directory. To add the machine again, start a node on an empty directory with --join."},
	{RecoveryRefused, "no recovery from this node",
		"`tidewire cluster recover` permanently abandons all other nodes. So it refuses while one of them runs, and for a directory whose node is not a member of a cluster. " +
			"Nothing was changed.",
		"If most nodes still have their data, start them: the cluster then needs no recovery. Otherwise stop all nodes, and name the data directory of a surviving one."},
	{NodeFailed, "the node failed",
		"An unexpected error happened. The log line has the details.",
		"Start the node again, and report the error together with the log."},
	{WriteFailed, "a write failed",
		"The kernel reported that a write or sync failed. The node stopped acknowledging at that moment. " +
			"Everything that it has acknowledged is on disk. " +
			"The node never repeats a failed sync, because the kernel may have dropped the data that it could not write.",
		"Check the disk (dmesg, SMART), then start the node again. It recovers what is on disk."},
	{DiskFull, "the disk is full",
		"Another process filled the disk before the node could refuse publishes, or the node is configured to keep no space free. " +
			"No acknowledged record is lost.",
		"Free space or inodes on the file system of the data directory (df, df -i), then start the node again. " +
			"While the node is stopped, you can delete the files in pool/ and the file reserve, which hold no data. " +
			"Delete nothing else in the data directory."},
	{ReadOnlyDisk, "the file system became read-only",
		"Somebody mounted the file system read-only, or the kernel did so after an error. No acknowledged record is lost.",
		"Look at dmesg, check the file system (fsck), mount it for writing, then start the node again."},
	{DataDirLost, "the data directory is gone",
		"Somebody removed, replaced or unmounted the data directory while the node was running. " +
			"The node stops, because nobody would find the records that it writes there.",
		"Mount the directory or put it back, then start the node again. " +
			"If the message says that the node has saved its records, only start it again."},
	{CatalogUnreadable, "the catalog cannot be read",
		"The catalog says which streams exist. Its log is corrupt or cannot be decoded. The node changed and deleted nothing.",
		"Copy the data directory to a safe place. " + replaceInCluster +
			"If no other replica has the command either, stop all nodes and run `tidewire cluster recover`. " +
			"On a standalone node, restore its directory catalog/ from a copy of the same node. " +
			"With an older catalog/, the node does not know the streams that were created after the copy was made, and leaves their files " +
			"alone. All other streams have the settings that they had then. " +
			"So retention deletes no records, and deleted streams are not purged, until you have checked the streams and removed the file " +
			"catalog.older."},
	{DiskAlmostFull, "the disk is almost full",
		"Less space is free than the node wants to keep free (by default the smaller of 5 % and 1 GiB). " +
			"The node refuses publishes: commands fail, and other clients retry. Reads, deletes and retention continue.",
		"Free space, shorten the retention of streams, or delete some streams. " +
			"A deleted stream gives its space back after its grace time (24 hours, unless streams.delete-grace sets another), or at once " +
			"with `tidewire stream purge NAME`. The node accepts publishes again within seconds after there is enough space."},
	{StoppedBadly, "the node did not stop cleanly",
		"The node could not close a part of itself. The message says which. No acknowledged record is lost.",
		"Start the node again. It recovers by itself."},
	{StoppedAtOnce, "the node was stopped immediately",
		"A second signal arrived while the node was waiting for its clients to finish. No acknowledged record is lost.",
		"Start the node again. It recovers by itself. To let clients finish, send one signal and wait."},
}

const replaceInCluster = "In a cluster whose other nodes are intact, start the node with an empty directory and --replace with its number. " +
	"Do not put back older files there: that can lose acknowledged records. "
