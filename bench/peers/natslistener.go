package main

import "os/exec"

// natsListener is one Tidewire node, measured over its NATS protocol with the same nats.go clients as JetStream.
type natsListener struct{ *jetStream }

func (natsListener) Fsync() string { return tidewire{}.Fsync() }

func (natsListener) Command(nodes []node, i int) (*exec.Cmd, error) {
	// The benchmark's clients use the node's address for NATS, so the native protocol gets another one.
	own := nodes[i]
	var err error
	own.address, err = freeAddress()
	if err != nil {
		return nil, err
	}
	cmd, err := tidewire{}.Command([]node{own}, 0)
	if err != nil {
		return nil, err
	}
	cmd.Args = append(cmd.Args, "--nats-listen", nodes[i].address)
	return cmd, nil
}

// withNATSClient returns the entries for one client of nats.go: Tidewire's listener, and nats-server with both fsync
// policies.
func withNATSClient(client string) []Entry {
	return []Entry{
		{System: "tidewire-nats", Client: client},
		{System: "jetstream", Client: client},
		{System: "jetstream-always", Client: client},
	}
}

// natsClientCases have the loads of `nats bench js`: pub sync, pub async with its batch of 500, ordered, and consume
// with explicit acks.
var natsClientCases = []Case{
	{
		Name:      "nats.go, 1 in flight, p50",
		Spec:      Spec{Kind: publish, Connections: 1, InFlight: 1, Batch: 1, Size: 128},
		Metric:    p50,
		Entries:   withNATSClient("async"),
		OwnWarmup: true,
	},
	{
		Name:      "nats.go, 500 in flight",
		Spec:      Spec{Kind: publish, Connections: 1, InFlight: 500, Batch: 1, Size: 128},
		Metric:    throughput,
		Entries:   withNATSClient("async"),
		OwnWarmup: true,
	},
	{
		Name:    "nats.go, ordered consumer",
		Spec:    Spec{Kind: replay, Size: 128},
		Fill:    400_000,
		Metric:  throughput,
		Entries: withNATSClient("ordered")[:2], // without jetstream-always
		FollowUps: []Case{
			{
				Name:    "nats.go, consumer with acks",
				Spec:    Spec{Kind: replay, Size: 128},
				Metric:  throughput,
				Entries: withNATSClient("acks")[:2],
			},
		},
	},
}
