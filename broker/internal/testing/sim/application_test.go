//go:build sim

package sim

import (
	"context"
	"math/rand/v2"
	"time"

	client "github.com/tidewire/tidewire/client/go"
)

// keepRunning runs an application on its own host until ctx ends. Whenever run returns, the process crashes: its client
// sends nothing more. The application starts again after a while.
func (r *trial) keepRunning(ctx context.Context, run func(context.Context, *client.Client)) {
	index, host := len(r.clients), r.newHost()
	go func() {
		for ctx.Err() == nil {
			c, err := client.Connect(ctx, r.addresses(clientPort, nil),
				client.WithDialer(host.DialContext), client.WithCloseTimeout(time.Millisecond))
			if err != nil {
				time.Sleep(time.Second)
				continue
			}
			alive, crash := context.WithCancel(ctx)
			run(alive, c)
			host.End(r.sometimes(4))
			crash()
			go c.Close()
			time.Sleep(rand.N(pick(100*time.Millisecond, time.Second, time.Second, 10*time.Second)))
			host = r.net.Boot(host.IP, nil)
			r.clients[index] = host
		}
	}()
}

// sometimes decides whether an application misbehaves: in one of n calls, while the load continues.
func (r *trial) sometimes(n int) bool { return !r.careful && r.load.Err() == nil && rand.N(n) == 0 }
