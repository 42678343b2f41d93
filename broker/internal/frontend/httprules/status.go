package httprules

import (
	"cmp"
	"net/http"

	"google.golang.org/grpc/codes"
)

// statuses maps gRPC codes to HTTP statuses. All other codes become 500.
var statuses = map[codes.Code]int{
	codes.InvalidArgument:    http.StatusBadRequest,
	codes.OutOfRange:         http.StatusBadRequest,
	codes.Unauthenticated:    http.StatusUnauthorized,
	codes.PermissionDenied:   http.StatusForbidden,
	codes.NotFound:           http.StatusNotFound,
	codes.AlreadyExists:      http.StatusConflict,
	codes.FailedPrecondition: http.StatusConflict,
	codes.Aborted:            http.StatusConflict,
	codes.ResourceExhausted:  http.StatusTooManyRequests,
	codes.Canceled:           http.StatusRequestTimeout,
	codes.Unavailable:        http.StatusServiceUnavailable,
	codes.DeadlineExceeded:   http.StatusGatewayTimeout,
}

// Status returns the HTTP status for a gRPC code.
func Status(code codes.Code) int { return cmp.Or(statuses[code], http.StatusInternalServerError) }
