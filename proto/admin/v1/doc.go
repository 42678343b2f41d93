// Package adminv1 is the gRPC admin API of a node. `make generate` generates its code from the .proto files in this directory.
// docs/reference/admin-api.md describes the API for its users.
package adminv1
