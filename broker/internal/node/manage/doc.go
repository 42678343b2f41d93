// Package manage watches the node and its cluster for operators: health checks, metrics, findings and forecasts. It also
// starts the front ends for gRPC and HTTP.
package manage
