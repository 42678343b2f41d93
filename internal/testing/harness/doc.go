// Package harness runs Tidewire for the end-to-end tests: real processes on real disks. A journal of all records and
// acknowledgements is in the test process, so no fault of a node can change it.
//
//	run*.go        temporary files and mounts that end with the tests, and how many tests run at a time
//	build.go       builds each variant of the binary once per run
//	server.go      a node as a process: start, kill, stop, restart, and its log if the test fails
//	cluster.go     several nodes that replicate, and the check of every replica
//	background.go  another program beside the test
//	spawn_*.go     ends all processes when the tests end
//	producer.go    publishes through the Go client, and records every acknowledgement
//	tap.go         counts on the wire how many batches are in flight
//	journal.go     which records were published, and where they were acknowledged
//	check.go       reads a node from the first offset to the last, and compares it with the journal
//	reader.go      reads with the wire protocol, without the client library
//	subscriber.go  a subscription that lasts through all faults
//	fetcher.go     reads one node all the time, and compares what all nodes return
//	network_*.go   hosts on a switch that can lose packets
//	switch.go      cuts nodes from each other while clients reach all, without rights
//	progress.go    checks that clients go on while a fault lasts
//	repeats.go     checks the order in which consumers and queues give records again
//	volume_*.go    ext4 on a loop device whose power can be cut
//	figures.go     what a run measured
//
// Tests do not sleep. They wait for an event, such as a ready line, an acknowledgement or the end of a process, and
// fail if it does not come in time.
//
// A fault happens after a random number of acknowledgements. The random numbers depend on a seed, which each run prints
// and TIDEWIRE_SEED sets.
package harness
