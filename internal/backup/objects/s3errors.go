package objects

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// explain converts an error of S3, or of the connection to it, into an *Error for the operator.
func (s *s3) explain(ctx context.Context, verb, name string, err error) error {
	do := fmt.Sprintf("%s %s in %s", verb, name, s.url)
	if name == "" {
		do = fmt.Sprintf("%s %s", verb, s.url)
	}
	why, kind := s.reason(ctx, err)
	return &Error{Do: do, Kind: kind, Why: why, Cause: err}
}

// reason says why a call has failed and what to do, and returns the kind of the error.
func (s *s3) reason(ctx context.Context, err error) (why string, kind error) {
	if ctx.Err() != nil {
		return "it took too long, or was interrupted", ErrUnavailable
	}
	if errors.Is(err, errNoCredentials) {
		var detail string
		roleErr, fromRole := errors.AsType[roleError](err)
		if fromRole {
			detail = ": " + roleErr.Error()
		}
		if roleMayRecover(err) {
			return "the service for the credentials of this machine or pod fails: try again, " +
				"or remove role=instance if there is no such service" + detail, ErrUnavailable
		}
		if fromRole {
			return "this machine or pod has no credentials: give it a role (role=instance asks for it)" + detail, ErrRefused
		}
		return "there are no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, " +
			"write them to ~/.aws/credentials, or add role=instance to the address", ErrRefused
	}
	var response minio.ErrorResponse
	if errors.As(err, &response) && response.StatusCode != 0 {
		return s.responseReason(response)
	}
	if file, ok := errors.AsType[*fs.PathError](err); ok {
		return "the data to store cannot be read: " + file.Error(), ErrRefused
	}
	var dns *net.DNSError
	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	var host x509.HostnameError
	text := err.Error()
	switch {
	case errors.As(err, &dns) && dns.IsNotFound:
		return fmt.Sprintf("the name %s has no address: correct endpoint=", dns.Name), ErrRefused
	case errors.As(err, &unknown), errors.As(err, &invalid), errors.As(err, &host):
		return fmt.Sprintf("the certificate of %s is not trusted: "+
			"set SSL_CERT_FILE to its authority's certificate (%v)", s.endpoint, innermost(err)), ErrRefused
	case strings.Contains(text, "server gave HTTP response to HTTPS client"):
		return fmt.Sprintf("%s does not speak TLS: write endpoint=http://%s", s.endpoint, s.endpoint), ErrRefused
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, io.EOF):
		return fmt.Sprintf("%s ended the connection half-way: try again", s.endpoint), ErrUnavailable
	}
	return fmt.Sprintf("%s does not answer: check endpoint= and the network, then try again (%v)",
		s.endpoint, innermost(err)), ErrUnavailable
}

// innermost returns the first cause of err, which has no URL in its text.
func innermost(err error) error {
	for {
		next := errors.Unwrap(err)
		if next == nil {
			return err
		}
		err = next
	}
}

// responseReason does the work of reason for an error response of the server.
func (s *s3) responseReason(r minio.ErrorResponse) (why string, kind error) {
	region := s.region
	if region == "" {
		region = "none given"
	}
	switch r.Code {
	case "NoSuchBucket":
		return fmt.Sprintf("there is no bucket %s at %s: create it, or correct the address",
			s.bucket, s.endpoint), ErrRefused
	case "NoSuchKey":
		return "it is not there", ErrNotFound
	case "PreconditionFailed":
		return "there is an object of this name already", ErrExists
	case "RequestTimeTooSkewed":
		return "the clock of this machine differs too much from that of the object storage: synchronize it", ErrRefused
	case "InvalidAccessKeyId":
		return "the object storage does not know this access key: correct AWS_ACCESS_KEY_ID", ErrRefused
	case "SignatureDoesNotMatch":
		return "the secret key is wrong: correct AWS_SECRET_ACCESS_KEY", ErrRefused
	case "AuthorizationHeaderMalformed", "InvalidRegion", "IllegalLocationConstraintException", "PermanentRedirect",
		"TemporaryRedirect":
		hint := "add region=REGION to the address"
		if r.Region != "" {
			hint = "write region=" + r.Region + " in the address"
		}
		return fmt.Sprintf("the bucket is in another region (%s): %s", region, hint), ErrRefused
	case "ExpiredToken", "ExpiredTokenException", "InvalidToken", "TokenRefreshRequired":
		return "the credentials have expired: renew them", ErrRefused
	case "BadDigest", "IncompleteBody", "RequestTimeout", "XAmzContentSHA256Mismatch", "ConditionalRequestConflict",
		"OperationAborted":
		return fmt.Sprintf("the data did not arrive intact (%s): try again", r.Code), ErrUnavailable
	case "NotImplemented":
		return fmt.Sprintf("%s cannot do this (%s): use a service with conditional writes",
			s.endpoint, statusText(r)), ErrRefused
	}
	switch {
	case r.StatusCode == http.StatusNotFound:
		return "it is not there", ErrNotFound
	case r.StatusCode == http.StatusPreconditionFailed:
		return "there is an object of this name already", ErrExists
	case r.StatusCode == http.StatusTooManyRequests || r.StatusCode == http.StatusServiceUnavailable ||
		strings.HasPrefix(r.Code, "SlowDown"):
		return fmt.Sprintf("the object storage is too busy (%s): try again later", statusText(r)), ErrUnavailable
	case r.StatusCode >= 500:
		return fmt.Sprintf("the object storage has an internal error (%s): try again later", statusText(r)), ErrUnavailable
	case r.StatusCode == http.StatusForbidden || r.StatusCode == http.StatusUnauthorized:
		return "the object storage denies access: allow s3:ListBucket, s3:GetObject, " +
			"s3:PutObject and s3:DeleteObject on " + s.bucket + " to these credentials", ErrRefused
	}
	return fmt.Sprintf("the object storage answers %s: check the address", statusText(r)), ErrRefused
}

// statusText returns the HTTP status and the error code of a response.
func statusText(r minio.ErrorResponse) string {
	if r.Code == "" {
		return fmt.Sprint(r.StatusCode)
	}
	return fmt.Sprintf("%d %s", r.StatusCode, r.Code)
}
