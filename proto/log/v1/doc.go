// Package logv1 is the gRPC API for publishing and reading. `make generate` generates its code from the .proto file in this directory.
// docs/reference/log-api.md describes the API for its users.
package logv1
