// Onlyone runs a command on one of several machines: the one that holds a lock in a key-value store. If that machine fails, another one
// runs the command soon after the lock has expired.
//
//	tidewire kv create locks
//	onlyone 127.0.0.1:7420 report ./write-report
//
// A lock cannot stop a machine that hangs and goes on later. So the command may run twice for a moment, and must be able to bear that.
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

// withLock waits for the lock and calls work. It renews the lock three times in the time that it is valid. If that fails, the context of work ends.
func withLock(ctx context.Context, locks *client.KV, name string, valid time.Duration, work func(context.Context) error) error {
	owner, _ := os.Hostname()
	revision, err := locks.Create(ctx, name, []byte(owner), client.TTL(valid))
	for errors.Is(err, client.ErrKeyChanged) { // another machine has the lock
		select {
		case <-time.After(valid / 3):
			revision, err = locks.Create(ctx, name, []byte(owner), client.TTL(valid))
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
		for renew := time.Tick(valid / 3); ; {
			select {
			case <-renew:
			case <-ctx.Done():
				return
			}
			soon, stop := context.WithTimeout(ctx, valid/3)
			next, err := locks.Update(soon, name, []byte(owner), revision, client.TTL(valid))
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
