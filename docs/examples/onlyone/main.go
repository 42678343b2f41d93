// Onlyone runs a command on one of several machines: the one that holds a lock in a KV bucket. If that machine fails,
// another one runs the command soon after the lock has expired.
//
//	tidewire kv create locks
//	onlyone 127.0.0.1:7420 report ./write-report
//
// A lock cannot stop a machine that hangs and continues later. So the command may run twice for a moment, and must
// tolerate that.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

func main() {
	if len(os.Args) < 4 {
		log.Fatal("usage: onlyone ADDRESS LOCK COMMAND...")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	c, err := client.Connect(ctx, os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()
	err = withLock(ctx, c.KV("locks"), os.Args[2], 15*time.Second, func(ctx context.Context) error {
		command := exec.CommandContext(ctx, os.Args[3], os.Args[4:]...)
		command.Stdout, command.Stderr = os.Stdout, os.Stderr
		return command.Run()
	})
	if err != nil {
		log.Fatal(err)
	}
}

// withLock waits for the lock and calls work. The lock is a key that expires after ttl. withLock renews it three times
// in that period. If a renewal fails, the context of work ends.
func withLock(ctx context.Context, locks *client.KV, name string, ttl time.Duration, work func(context.Context) error) error {
	owner, _ := os.Hostname()
	revision, err := locks.Create(ctx, name, []byte(owner), client.TTL(ttl))
	for errors.Is(err, client.ErrKeyChanged) { // another machine has the lock
		select {
		case <-time.After(ttl / 3):
			revision, err = locks.Create(ctx, name, []byte(owner), client.TTL(ttl))
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for renew := time.Tick(ttl / 3); ; {
			select {
			case <-renew:
			case <-ctx.Done():
				return
			}
			renewCtx, stop := context.WithTimeout(ctx, ttl/3)
			next, err := locks.Update(renewCtx, name, []byte(owner), revision, client.TTL(ttl))
			stop()
			if err != nil {
				cancel(err)
				return
			}
			revision = next
		}
	}()
	if err := work(ctx); err != nil {
		return errors.Join(err, context.Cause(ctx))
	}
	return nil
}
