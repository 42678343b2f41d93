// Package grpcbalance connects gRPC clients of LogService (proto/log/v1) to all nodes of a cluster.
//
//	conn, err := grpcbalance.NewClient("tidewire:///a.example.org,b.example.org", grpc.WithTransportCredentials(credentials))
//	service := logv1.NewLogServiceClient(conn)
//
// The addresses are those of any nodes. One that answers is enough: the package learns the others from it, and follows
// the cluster when nodes come and go and when partitions get new leaders.
//
// A call of Produce goes to the leader of its partition, and a call of Consume to a follower, so that leaders have more
// time for publishing. The first request of a stream comes after its node was chosen, so an application says with For
// what the stream is about:
//
//	publish, err := service.ProduceStream(grpcbalance.For(ctx, "orders.new", nil))
//	read, err := service.ConsumeStream(grpcbalance.For(ctx, "orders.>", nil))
//
// The choice only saves time. Any node takes any call, and forwards what is for another one. So forwarded ports
// or one load balancer work too. The package ignores an advertised address at which another cluster answers.
//
// Produce survives the loss of a node. NewClient gives each message an id, unless it has an id, input or origin, and
// repeats calls that may succeed later until the context ends. The cluster stores such a message once. Consume and
// GetValue are repeated if their node is partitioned from the others. Streams are not repeated: the application begins
// another one.
//
// WithTokenFile and WithTokenSource send a token that changes, such as the JWT of a service account.
//
// The nodes must serve gRPC at the address that they tell to clients, so they must not have an admin address.
package grpcbalance
