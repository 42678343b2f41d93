// Package conformance has only tests. They run one table of behaviours through every front end of a node: the native protocol, gRPC, NATS, Kafka, HTTP and the console.
//
//	table_test.go     the behaviours, and what each operation has to do in them
//	door_test.go      the operations, and the check that no door and no operation is left out
//	native_test.go    how a client does each operation; likewise grpc_test.go, nats_test.go and so on
//	clients_test.go   the checks of the list of clients
//	sharing_test.go   the checks of clients that share a name: beside a refused one, and with a replaced credential
//	delivery_test.go  the checks of empty partitions and delayed records
//	cell_test.go      the stream and the user of one cell
//	site_test.go      the clusters and their faults
//
// A cell is a test, such as TestBehaviours/cold/tiered_record/get/NATS/DIRECT.GET. The matrix in package access says who may make each request.
// `make sim PKG=conformance` runs the tests in virtual time, and `go test -tags faults` in real time.
package conformance
