// Package client is the Go client of Tidewire, a durable streaming broker.
//
// # Publishing
//
//	c, err := client.Connect(ctx, "127.0.0.1:7420")
//	ack, err := c.Publish(ctx, client.Message{Subject: "orders.new", Value: value})
//	fmt.Println(ack) // orders/0 offset 41, epoch 1, durable on 2 of 3
//
// When Publish returns without an error, the record is on stable storage on a majority of its partition's replicas.
// Calls that run at the same time share batches and disk syncs, so Publish is fast when many goroutines call it. A
// single goroutine is fast with PublishAsync, which does not wait for the acknowledgement. It waits only while too many
// bytes are in flight:
//
//	for _, o := range orders {
//		if err := c.PublishAsync(ctx, client.Message{Subject: "orders.new", Key: o.Customer, Value: o.JSON}, nil); err != nil {
//			return err
//		}
//	}
//	if err := c.Flush(ctx); err != nil { // the error says what is not stored; without one, all records are durable
//		return err
//	}
//
// Records with the same key stay in order. Records without a key stay in order if they have the same subject. If the
// stream gets more partitions, this order is interrupted once, because the later records of a key may go to another
// partition. Message.Placement names a partition, or spreads records over all of them.
//
// To publish a message again after the application was restarted, give it an ID. The cluster then stores it once:
//
//	ack, err := c.Publish(ctx, client.Message{ID: "payment-815", Subject: "payments.new", Value: value})
//	if ack.Duplicate { // it was stored before, at ack.Offset
//
// PublishAt publishes only if nobody else has published to the partition in between. PublishAll stores several messages
// of one partition, all or none.
//
// There is nothing to tune. If nothing is in flight, the client sends a batch at once. Otherwise it collects records until
// the next answer comes, so batches grow with the load. If the answer takes long, it sends a large batch earlier.
// If the network is what records wait for, it keeps several small batches in flight, so an ack takes about one round trip.
//
// # Reading
//
//	sub, err := c.Subscribe(ctx, "orders.>", client.FromFirst())
//	for rec, err := range sub.All(ctx) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(rec.Subject, rec.Offset, string(rec.Value))
//	}
//
// A subscription reads all streams and partitions that its filter matches, including those that are created later. The
// application may keep the records.
//
// To continue after a restart, an application saves sub.Positions() together with its results, and gives them to
// FromPositions the next time. A second From option says where the first run begins.
//
// To load all existing records before it starts work, an application first reads sub.CatchUp(ctx), which ends when
// there are no more records, and then sub.All(ctx). Fetch reads from one partition once, without a subscription.
//
// # Consumer groups and work queues
//
// The cluster can remember how far an application is, under a name. Consumer shares the partitions among all
// applications that use the same name, and Queue shares the records:
//
//	orders, err := c.Consumer(ctx, "billing", "orders.>")
//	err = orders.Each(ctx, func(order client.Record) error { return bill(order) })
//
//	jobs, err := c.Queue(ctx, "workers", "jobs.>")
//	err = jobs.Each(ctx, func(job client.Delivery) error { return work(job.Value) })
//
// Both deliver each record at least once. After a crash or a new leader, some records are redelivered. If an
// application turns records into other records, Delivery.Forward and Consumer.Forward store each of these once.
// Message.Delay has queues deliver a record later.
//
// Consumer.EachBatch reads in batches. A member can Pause, ask for its Lag, and pass MoreFilters, OnAssigned and
// OnRevoked. Package admin creates, changes and pauses consumers without joining them.
//
// # KV buckets
//
// A stream that keeps the newest records of each key is a KV bucket:
//
//	users := c.KV("users")
//	revision, err := users.Put(ctx, "4711", value)
//	user, err := users.Get(ctx, "4711")
//	revision, err = users.Update(ctx, "4711", changed, user.Revision) // only if nobody has changed it meanwhile
//
// # Clusters
//
// An application is the same for one node and for a cluster. Connect needs only one address: the client learns the
// other addresses from the cluster. With several addresses, the application can also start while one of the nodes is
// down.
//
// The client needs nodes of release 0.3.0 or later. It refuses any other node with an ErrUnsupported that names it.
//
// The client sends records to the leader of their partition. It reads from the replicas in turn, and prefers followers. A
// follower may not have the newest records yet, but the client still guarantees:
//
//   - Fetch returns records that this client has published or fetched before, and those below a HighWatermark that the
//     client has returned, whichever node answers. To also see what another application has published, use
//     ReadYourWrites with the Ack of that application, or Linearizable.
//   - An application that calls Fetch in a loop with FromOffset(Next) reads every record once and in order.
//   - A subscription delivers each record of a partition once and in order, even if the node that it reads from fails.
//
// A subscription with AtLeader reads at the leaders, and gets new records sooner.
//
// # Security
//
// A secure cluster uses TLS, and a client proves who it is with a certificate or a token:
//
//	c, err := client.Connect(ctx, "a.example.org", client.WithCertificates("/etc/shop/certs"))
//	c, err := client.Connect(ctx, "a.example.org", client.WithToken(os.Getenv("TIDEWIRE_TOKEN")))
//
// `tidewire cert client shop` makes the directory of certificates, and `tidewire token create` a token. Both also let
// the client recognise the cluster. The client never sends a token without TLS. WithTLS takes any other configuration.
//
// If the cluster trusts an OIDC issuer, a JWT of that issuer works too. The client renews it without a disturbance:
//
//	c, err := client.Connect(ctx, "a.example.org", client.WithTokenFile("/var/run/secrets/tidewire/token"), client.WithCA("ca.crt"))
//
// If the application may not do something, the error is ErrDenied. If the nodes do not accept the certificate or the
// token, it is ErrAuth. When a permission is withdrawn, publishing fails at once with one of these errors, and
// subscriptions end with it.
//
// # Failures that the client handles
//
// These are not errors. A call waits until the client has dealt with them, or until its context ends.
//
//   - A lost connection: the client connects to another node, or to the same one if there is no other. It waits for a
//     random time between attempts. Subscriptions continue with exactly the next record.
//   - A silent node: if the cluster has several nodes, the client leaves a node that owes an answer and sends nothing.
//   - A missing acknowledgement: the client sends the batch again with the same bytes. The cluster recognises the batch and
//     stores it once.
//   - A new leader: the client finds it. After a leader has died, publishing continues as soon as there is another leader.
//   - A rolling restart: no call fails when nodes are restarted one after the other.
//   - An overloaded node: the client waits for the time that the node asks for.
//   - A stream that is deleted and created again: records that wait in the client go to the new stream.
//
// # Errors
//
// Use errors.Is to compare an error with ErrUnknownStream, ErrTooLarge, ErrOffsetRange and so on. Use errors.As to get
// an *Error, which has the code and message of the node, and numbers where they help. The client checks names and sizes
// before it sends anything, and returns the same errors as a node.
//
// ErrUnknownOutcome needs a decision by the application: the record may or may not be stored. The client returns it in
// these cases:
//
//   - The context of a Publish ends after the client has sent the record and before the answer comes.
//   - Close reaches its timeout.
//   - The node forgot the producer while the client could not reach it for a long time.
//   - The stream was deleted after the client had sent the record.
//
// # Concurrency and memory
//
// All methods are safe for concurrent use, but only one goroutine at a time can iterate over a subscription.
// PublishAsync keeps the order of each goroutine within a partition. Publish and PublishAsync copy the message before
// they return. Close waits for every goroutine that the client started.
package client
