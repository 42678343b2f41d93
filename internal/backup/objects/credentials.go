package objects

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
)

// errNoCredentials means that no provider has credentials.
var errNoCredentials = errors.New("there are no credentials")

// roleError says why the machine or pod has no credentials.
type roleError struct{ error }

func (e roleError) Unwrap() error { return e.error }

// chain is a credentials.Provider that returns the S3 credentials of the first of its providers that has some. If
// none has, it returns an error, so that no anonymous request is sent.
type chain struct {
	providers []credentials.Provider
	role      bool                 // the credentials are those of a machine or pod, so the error says why there are none
	current   credentials.Provider // the provider that last gave credentials, or nil
}

func (c *chain) Retrieve() (credentials.Value, error) { return c.RetrieveWithCredContext(nil) }

func (c *chain) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	var firstErr error
	for _, p := range c.providers {
		v, err := p.RetrieveWithCredContext(cc)
		if err == nil && v.AccessKeyID != "" && v.SecretAccessKey != "" {
			c.current = p
			return v, nil
		}
		if firstErr == nil {
			firstErr = err
		}
	}
	c.current = nil
	if c.role && firstErr != nil {
		return credentials.Value{}, fmt.Errorf("%w: %w", errNoCredentials, roleError{firstErr})
	}
	return credentials.Value{}, errNoCredentials
}

func (c *chain) IsExpired() bool { return c.current == nil || c.current.IsExpired() }

// roleProvider returns the provider that asks for the credentials of this machine or pod. See openS3 for service.
func roleProvider(service string, transport http.RoundTripper) credentials.Provider {
	return &credentials.IAM{
		Endpoint: service,
		Client:   &http.Client{Transport: roleTransport{next: transport}, Timeout: 10 * time.Second},
	}
}

// maxRoleAnswerBytes limits an answer with credentials, which has a few KiB.
const maxRoleAnswerBytes = 1 << 20

// roleTransport turns each HTTP status that is worth a retry into a transport error, which roleMayRecover
// recognizes. The S3 library would report the status only as text.
type roleTransport struct{ next http.RoundTripper }

func (t roleTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	answer, err := t.next.RoundTrip(r)
	if err != nil {
		return nil, err
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(io.LimitReader(answer.Body, maxRoleAnswerBytes))
	if err != nil {
		return nil, err
	}
	code := answer.StatusCode
	temporary := code >= 500 || code == http.StatusTooManyRequests || code == http.StatusRequestTimeout
	// If getting an instance's session token takes more than a second, the library asks without one. IMDSv2 answers
	// that with 401.
	lacksSessionToken := code == http.StatusUnauthorized && r.Header.Get("Authorization") == ""
	if temporary || lacksSessionToken {
		return nil, errors.New(answer.Status)
	}
	buffered := *answer
	buffered.Body = io.NopCloser(bytes.NewReader(body))
	return &buffered, nil
}

// roleMayRecover reports whether another attempt may get the credentials of a role, after one has failed with err.
func roleMayRecover(err error) bool {
	if e, ok := errors.AsType[credentials.ErrorResponse](err); ok { // STS answers these with the status 400
		return e.STSError.Code == "Throttling" || e.STSError.Code == "IDPCommunicationError"
	}
	e, ok := errors.AsType[*url.Error](err)
	return ok && e.Op != "parse"
}
