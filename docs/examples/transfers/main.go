// Transfers moves amounts between accounts. It turns each record of the stream transfers, such as "anna ben 30", into
// two entries of the stream ledger: -30 with the key anna, and 30 with the key ben.
//
// Several copies can run at once, and can be killed at any time: each entry is stored once. A record that is not a
// transfer stays in the queue as a failed job.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"

	client "github.com/tidewire/tidewire/client/go"
)

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: transfers ADDRESS")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Connect(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := book(ctx, c); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// book forwards transfers until ctx ends.
func book(ctx context.Context, c *client.Client) error {
	transfers, err := c.Queue(ctx, "bookkeepers", "transfers")
	if err != nil {
		return err
	}
	defer transfers.Close()
	return transfers.Each(ctx, func(transfer client.Delivery) error {
		var from, to string
		var amount int
		if _, err := fmt.Sscanf(string(transfer.Value)+"\n", "%s %s %d\n", &from, &to, &amount); err != nil {
			transfer.Reject("not FROM TO AMOUNT: " + err.Error())
			return nil
		}
		return transfer.Forward(ctx,
			client.Message{Subject: "ledger", Key: []byte(from), Value: fmt.Append(nil, -amount)},
			client.Message{Subject: "ledger", Key: []byte(to), Value: fmt.Append(nil, amount)})
	})
}
