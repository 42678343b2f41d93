// Package monitor makes the monitoring pages of nats-server, as far as KEDA's scaler and
// prometheus-nats-exporter read them.
//
//	/jsz     the streams and consumers of the cluster
//	/varz    this node, and the totals of its NATS clients
//	/connz   each of those clients
//	/subsz   the number of their subscriptions
//	/routez  the number of other nodes that this one exchanges messages with
//
// A page leaves out the fields for which the node has no true value. Every client of the node may see the pages. So
// /jsz has only what that client may know, and the others have no name, address or subject of a client.
package monitor
