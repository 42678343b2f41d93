package httprules

import (
	"cmp"
	"net/http"

	"google.golang.org/grpc/codes"
)

// statuses has the status of HTTP for each code of gRPC. All others are 500.
var statuses = map[codes.Code]int{
	codes.InvalidArgument: http.StatusBadRequest, codes.OutOfRange: http.StatusBadRequest, codes.Unauthenticated: http.StatusUnauthorized,
	codes.PermissionDenied: http.StatusForbidden, codes.NotFound: http.StatusNotFound, codes.AlreadyExists: http.StatusConflict,
	codes.FailedPrecondition: http.StatusConflict, codes.Aborted: http.StatusConflict, codes.ResourceExhausted: http.StatusTooManyRequests,
	codes.Canceled: http.StatusRequestTimeout, codes.Unavailable: http.StatusServiceUnavailable, codes.DeadlineExceeded: http.StatusGatewayTimeout,
}

// Status returns the status of HTTP for a code of gRPC.
func Status(code codes.Code) int { return cmp.Or(statuses[code], http.StatusInternalServerError) }
