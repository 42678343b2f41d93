// A module of its own, so that Grafana's packages are not dependencies of Tidewire.
module github.com/tidewire/tidewire/deploy/monitoring/decode

go 1.27.0

require github.com/grafana/grafana-foundation-sdk/go v0.0.22
