package test

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// bookkeeperAt is the variable that makes the test binary a worker of TestForward. It has the addresses of the nodes.
const bookkeeperAt = "TEST_BOOKKEEPER_AT"

// keepBooks turns each transfer into two entries of the ledger, until the process is killed. It takes those of bank.queue from a queue, and
// those of bank.positions from a consumer. It prints a line when it begins with a transfer.
func keepBooks(addresses string) {
	ctx := context.Background()
	var options []client.Option
	if certs := os.Args[1]; certs != "" {
		options = append(options, client.WithCertificates(certs))
	}
	go func() { // the input ends if the test itself is killed
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	c, err := client.Connect(ctx, addresses, options...)
	if err != nil {
		log.Fatal(err)
	}
	if stage := os.Getenv(stageIs); stage != "" {
		runStage(ctx, c, stage)
	}
	entries := func(transfer client.Record) []client.Message {
		var from, to string
		var amount int
		if _, err := fmt.Sscan(string(transfer.Value), &from, &to, &amount); err != nil {
			log.Fatal(err)
		}
		fmt.Println()
		return []client.Message{{Subject: "ledger", Key: []byte(from), Value: fmt.Append(nil, -amount)}, {Subject: "ledger", Key: []byte(to), Value: fmt.Append(nil, amount)}}
	}
	q, err := c.Queue(ctx, "workers", "bank.queue", client.AckWait(2*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	for range 4 {
		go func() {
			log.Fatal(q.Each(ctx, func(d client.Delivery) error { return d.Forward(ctx, entries(d.Record)...) }))
		}()
	}
	reader, err := c.Consumer(ctx, "readers", "bank.positions", client.ManualCommit(), client.SessionTime(3*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	log.Fatal(reader.Each(ctx, func(r client.Record) error { return reader.Forward(ctx, r, entries(r)...) }))
}
