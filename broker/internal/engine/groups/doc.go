// Package groups serves the consumer groups of Kafka clients: their members, their offsets, and who may use them.
//
// The leader of the catalog coordinates all groups. A group has three parts:
//
//	members  in the memory of that node; package coordinator has the protocol
//	record   in the catalog: the members, and the streams with offsets. The next coordinator continues from it
//	offsets  in the partitions, as those of any other consumer group
//
// A front end gets a Client from engine.Caller.Groups. On any other node than the coordinator, most of its methods
// return kerr.NotCoordinator.
package groups
