package client

import (
	"context"
	"errors"
	"net"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

func init() { link.AccessOf = func(c any) link.Access { return c.(*Client).access() } }

// access returns what package admin needs.
func (c *Client) access() link.Access {
	return link.Access{
		Name:    c.cfg.hello(),
		Address: c.mainAddress,
		Backoff: func(ctx context.Context, attempt int) error { return c.sleep(ctx, attempt, 0) },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			token, err := c.proof.token(ctx)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, c.cfg.dialTimeout)
			defer cancel()
			return c.open(ctx, address, "h2", token)
		},
		Token: func(ctx context.Context) (string, func(error) bool, error) {
			token, err := c.proof.token(ctx)
			return token.Text, func(refusal error) bool {
				e, ok := errors.AsType[*Error](refusal)
				if !ok || e.Code != wire.CodeAuth {
					return false
				}
				c.proof.tokenRefused(ctx, token, e)
				return e.Retriable
			}, err
		},
	}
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
