module github.com/tidewire/tidewire/test/nats

go 1.27.0

// Watermill stays at the version below: v1.5.1 is not an approved release, and no later one is known to be.
require github.com/nats-io/nats.go v1.56.0

require (
	github.com/ThreeDotsLabs/watermill v1.3.7 // indirect
	github.com/ThreeDotsLabs/watermill-nats/v2 v2.1.3 // indirect
	github.com/google/uuid v1.6.0 // indirect
	github.com/klauspost/compress v1.20.0 // indirect
	github.com/lithammer/shortuuid/v3 v3.0.7 // indirect
	github.com/nats-io/nkeys v0.4.16 // indirect
	github.com/nats-io/nuid v1.0.1 // indirect
	github.com/oklog/ulid v1.3.1 // indirect
	github.com/pkg/errors v0.9.1 // indirect
	golang.org/x/crypto v0.57.0 // indirect
	golang.org/x/sys v0.48.0 // indirect
)
