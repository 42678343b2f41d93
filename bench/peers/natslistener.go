package main

import "os/exec"

// natsListener is one Tidewire node that gets its load from the client of NATS, through nats.listen.
type natsListener struct{ *jetStream }

func (natsListener) Fsync() string { return tidewire{}.Fsync() }

func (natsListener) Command(nodes []node, i int) (*exec.Cmd, error) {
	own := nodes[i]
	var err error
	if own.address, err = freeAddress(); err != nil {
		return nil, err
	}
	cmd, err := tidewire{}.Command([]node{own}, 0)
	if err != nil {
		return nil, err
	}
	cmd.Args = append(cmd.Args, "--nats-listen", nodes[i].address)
	return cmd, nil
}

// withNATSClient returns the entries for one client of nats.go: Tidewire's listener, and nats-server with both fsync policies.
func withNATSClient(client string) []Entry {
	return []Entry{{System: "tidewire-nats", Client: client}, {System: "jetstream", Client: client}, {System: "jetstream-always", Client: client}}
}

// natsClientCases have the loads of `nats bench js`: pub sync, pub async with its batch of 500, ordered, and consume with explicit acks.
var natsClientCases = []Case{
	{Name: "nats.go, 1 in flight, p50", Spec: publishing(1, 1, 1, 128), Metric: median, Entries: withNATSClient("async"), WarmsItself: true},
	{Name: "nats.go, 500 in flight", Spec: publishing(1, 500, 1, 128), Metric: throughput, Entries: withNATSClient("async"), WarmsItself: true},
	{Name: "nats.go, ordered consumer", Spec: Spec{Kind: replay, Size: 128}, Fill: 400_000, Metric: throughput, Entries: withNATSClient("ordered")[:2],
		Then: []Case{{Name: "nats.go, consumer with acks", Spec: Spec{Kind: replay, Size: 128}, Metric: throughput, Entries: withNATSClient("acks")[:2]}}},
}
