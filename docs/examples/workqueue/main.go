// Workqueue sends the mails that other applications request, as with `tidewire pub mail.welcome anna@example.org`.
//
// Several copies can run at once, and share the work. If one crashes, another one gets its mail. Mails that cannot be
// sent become dead letters, which need a stream: `tidewire stream create dead`.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Connect(ctx, "127.0.0.1:7420")
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	if err := work(ctx, c, send); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
}

// work calls send for each mail until ctx ends. A mail that cannot be sent is tried again after 10 seconds, a minute
// and ten minutes. After that it becomes a dead letter.
func work(ctx context.Context, c *client.Client, send func(kind, to string) error) error {
	mails, err := c.Queue(ctx, "mailers", "mail.>",
		client.AckWait(time.Minute),
		client.Backoff(10*time.Second, time.Minute, 10*time.Minute),
		client.MaxDeliveries(4),
		client.DeadLetter("dead.mail"))
	if err != nil {
		return err
	}
	defer mails.Close()
	for mail, err := range mails.All(ctx) {
		if err != nil {
			return err
		}
		to := string(mail.Value)
		if !strings.Contains(to, "@") {
			mail.Reject("not an address") // another attempt would not help
		} else if err := send(strings.TrimPrefix(mail.Subject, "mail."), to); err != nil {
			log.Printf("attempt %d for %s: %v", mail.Deliveries, to, err)
			mail.Nak(0) // the delay 0 means: as Backoff says
		} else {
			mail.Ack()
		}
	}
	return nil
}

func send(kind, to string) error {
	fmt.Printf("sending the mail %q to %s\n", kind, to)
	return nil
}
