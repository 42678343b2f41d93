package client

import (
	"context"
	"net"

	"github.com/tidewire/tidewire/internal/link"
)

func init() { link.AccessOf = func(c any) link.Access { return c.(*Client).access() } }

// access returns what package admin needs.
func (c *Client) access() link.Access {
	a := link.Access{
		Name:    c.cfg.hello(),
		Address: c.mainAddress,
		Backoff: func(ctx context.Context, attempt int) error { return c.sleep(ctx, attempt, 0) },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, c.cfg.dialTimeout)
			defer cancel()
			return c.open(ctx, address, "h2")
		},
	}
	if c.proof.token != nil {
		a.Token = c.proof.token.String()
	}
	return a
}

// mainAddress returns the address of the main connection. With other, it first tries to move that to another node.
func (c *Client) mainAddress(ctx context.Context, other bool) (string, error) {
	cn, err := c.main(ctx)
	if err == nil && other && c.leave(ctx, cn) {
		cn, err = c.main(ctx)
	}
	if err != nil {
		return "", err
	}
	return cn.address, nil
}
