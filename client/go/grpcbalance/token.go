package grpcbalance

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/tidewire/tidewire/internal/auth/bearer"
)

// WithTokenSource sends a token of source with each call. It keeps the token, and asks for the next one as
// client.WithTokenSource does. The connection must use TLS. While there is no valid token, calls fail with UNAVAILABLE.
//
// The node ends a stream with UNAUTHENTICATED when the token that began it expires. The application then begins another.
func WithTokenSource(source func(ctx context.Context) (string, error)) grpc.DialOption {
	return grpc.WithPerRPCCredentials(tokens{bearer.New(source, nil)}) // an idle keeper has no goroutine, so it needs no Close
}

// WithTokenFile is WithTokenSource for a file that another program replaces.
func WithTokenFile(path string) grpc.DialOption { return WithTokenSource(bearer.File(path)) }

// tokens implements credentials.PerRPCCredentials.
type tokens struct{ keeper *bearer.Keeper }

func (t tokens) GetRequestMetadata(ctx context.Context, _ ...string) (map[string]string, error) {
	token, err := t.keeper.Get(ctx)
	if err != nil {
		return nil, status.Errorf(codes.Unavailable, "grpcbalance: no valid token: %v", err)
	}
	return map[string]string{"authorization": "Bearer " + token.Text}, nil
}

func (tokens) RequireTransportSecurity() bool { return true }
