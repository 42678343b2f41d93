package client

import (
	"context"
	"errors"
	"net"

	"github.com/tidewire/tidewire/internal/network/link"
	"github.com/tidewire/tidewire/proto/wire"
)

// Package admin gets at a client's connections and credentials through link.AccessOf, so that they need not be exported.
func init() { link.AccessOf = func(c any) link.Access { return c.(*Client).access() } }

// access returns the functions with which package admin finds a node, connects to it, and authenticates.
func (c *Client) access() link.Access {
	return link.Access{
		Name:    c.cfg.hello(),
		Address: c.mainAddress,
		Backoff: func(ctx context.Context, attempt int) error { return c.sleep(ctx, attempt, 0) },
		Dial: func(ctx context.Context, address string) (net.Conn, error) {
			token, err := c.security.token(ctx)
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(ctx, c.cfg.dialTimeout)
			defer cancel()
			return c.open(ctx, address, "h2", token)
		},
		Token: func(ctx context.Context) (string, func(error) bool, error) {
			token, err := c.security.token(ctx)
			// mayRetry reports whether a call that failed with refusal may succeed with a later token.
			mayRetry := func(refusal error) bool {
				e, ok := errors.AsType[*Error](refusal)
				if !ok || e.Code != wire.CodeAuth {
					return false
				}
				c.security.tokenRefused(ctx, token, e)
				return e.Retriable
			}
			return token.Text, mayRetry, err
		},
	}
}

// mainAddress returns the address of the main connection. With switchNode, it first tries to move to another node.
func (c *Client) mainAddress(ctx context.Context, switchNode bool) (string, error) {
	cn, err := c.main(ctx)
	if err == nil && switchNode && c.leave(ctx, cn) {
		cn, err = c.main(ctx)
	}
	if err != nil {
		return "", err
	}
	return cn.address, nil
}
