package test

import (
	"context"
	"fmt"
	"log"
	"os"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// stageIs is the variable that makes a worker one of TestForwardStages. It has the stage: split or post.
const stageIs = "TEST_STAGE"

// runStage forwards records until the process is killed. The stage split turns each transfer into two postings, and the
// stage post each posting into an entry of the ledger. It prints a line when it begins with a record.
func runStage(ctx context.Context, c *client.Client, stage string) {
	filter := "transfers"
	results := split
	if stage == "post" {
		filter = "postings.queue"
		results = post
		go func() {
			group, err := c.Consumer(ctx, "post-group", "postings.group", client.ManualCommit(), client.SessionTime(3*time.Second))
			if err != nil {
				log.Fatal(err)
			}
			log.Fatal(group.Each(ctx, func(r client.Record) error { return group.Forward(ctx, r, post(r)...) }))
		}()
	}
	q, err := c.Queue(ctx, stage, filter, client.AckWait(5*time.Second))
	if err != nil {
		log.Fatal(err)
	}
	for range 256 {
		go func() {
			log.Fatal(q.Each(ctx, func(d client.Delivery) error {
				_, _ = os.Stdout.WriteString("\n")
				return d.Forward(ctx, results(d.Record)...)
			}))
		}()
	}
	select {}
}

// split turns "NUMBER FROM TO AMOUNT" into two postings "NUMBER ACCOUNT AMOUNT". A consumer group gets those of every
// 200th transfer.
func split(transfer client.Record) []client.Message {
	var number, from, to, amount int
	if _, err := fmt.Sscan(string(transfer.Value), &number, &from, &to, &amount); err != nil {
		log.Fatal(err)
	}
	subject := "postings.queue"
	if number%200 == 0 {
		subject = "postings.group"
	}
	return []client.Message{
		{Subject: subject, Key: fmt.Append(nil, from), Value: fmt.Append(nil, 2*number, from, -amount)},
		{Subject: subject, Key: fmt.Append(nil, to), Value: fmt.Append(nil, 2*number+1, to, amount)},
	}
}

func post(posting client.Record) []client.Message {
	return []client.Message{{Subject: "ledger", Key: posting.Key, Value: posting.Value}}
}
