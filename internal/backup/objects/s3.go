package objects

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"iter"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"

	"github.com/tidewire/tidewire/internal/pacing/backoff"
)

const (
	// retryTime is how long a call is retried while the store is too busy or does not answer.
	retryTime = 30 * time.Second
	// The pause between two attempts is random around a value that doubles from firstPause up to maxPause.
	firstPause = 200 * time.Millisecond
	maxPause   = 5 * time.Second
	// stallTimeout is how long a connection may transfer no bytes before it fails.
	stallTimeout = 30 * time.Second
	// maxObjectBytes is the largest object that S3 takes in one request. This store does not use multipart uploads,
	// because one request is atomic, and can be conditional.
	maxObjectBytes = 5 << 30
	// writeMark is the metadata key under which PutNew stores a random value. After a lost response, the value tells
	// whether the existing object is the one that this call has written.
	writeMark = "Tidewire-Write"
)

// s3 is a Store in a bucket of S3, or of a compatible service. Its methods retry while the service is unavailable
// (call), and return errors that tell the operator what to change (explain, in s3errors.go).
type s3 struct {
	client    minio.Core
	bucket    string
	prefix    string // empty, or ends with "/"
	endpoint  string // host and port
	url       string // for messages
	region    string // as given; may be empty
	retryTime time.Duration

	transport *http.Transport
}

// Release closes the connections that a store keeps open for later calls. The store stays usable, and may be nil.
func Release(store Store) {
	if s, ok := store.(*s3); ok {
		s.transport.CloseIdleConnections()
	}
}

// openS3 opens the store at an address of the form s3://BUCKET/PREFIX?OPTIONS; see Open. With the option role=instance,
// it fetches credentials from the URL roleService. If that is empty, the environment decides between the credential
// services of AWS.
func openS3(address, roleService string) (Store, error) {
	u, err := url.Parse(address)
	if err != nil {
		// Without the URL: it may have a secret.
		return nil, fmt.Errorf("the storage address is not a URL: %w", errors.Unwrap(err))
	}
	if u.User != nil {
		return nil, errors.New("a storage address must not have credentials: " +
			"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead")
	}
	query, err := url.ParseQuery(u.RawQuery)
	if err != nil {
		return nil, fmt.Errorf("the options after the ? in the storage address: %w", err)
	}
	if err := checkBucket(u.Host); err != nil {
		return nil, err
	}
	s := &s3{bucket: u.Host, retryTime: retryTime}
	s.prefix = strings.Trim(u.Path, "/")
	if s.prefix != "" {
		if err := checkName(s.prefix); err != nil {
			return nil, err
		}
		s.prefix += "/"
	}
	secure := true
	useRole := false
	for key, values := range query {
		v := values[len(values)-1]
		switch key {
		case "endpoint":
			scheme, host, found := strings.Cut(v, "://")
			if !found {
				scheme = "https"
				host = v
			}
			host = strings.TrimSuffix(host, "/")
			if (scheme != "https" && scheme != "http") || host == "" || strings.ContainsAny(host, "/?#@ ") {
				return nil, fmt.Errorf("endpoint=%s is not the address of a server: write endpoint=https://HOST:PORT", v)
			}
			secure = scheme == "https"
			s.endpoint = host
		case "region":
			s.region = v
		case "role":
			useRole = true
			if v != "instance" {
				return nil, fmt.Errorf("role=%s is unknown: role=instance takes the credentials of this machine or pod", v)
			}
		default:
			return nil, fmt.Errorf("a storage address has no option %q: there are endpoint, region and role", key)
		}
	}
	region := s.region
	for _, name := range []string{"AWS_REGION", "AWS_DEFAULT_REGION"} {
		if region == "" {
			region = os.Getenv(name)
		}
	}
	if s.endpoint == "" {
		s.endpoint = "s3.amazonaws.com"
	} else if region == "" {
		region = "us-east-1" // what services other than AWS expect
	}
	transport := newTransport()
	providers := []credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}}
	if useRole {
		providers = []credentials.Provider{roleProvider(roleService, transport)}
	}
	client, err := minio.NewCore(s.endpoint, &minio.Options{
		Creds:      credentials.New(&chain{providers: providers, role: useRole}),
		Secure:     secure,
		Region:     region,
		Transport:  transport,
		MaxRetries: 1, // s3.call does the retries
	})
	if err != nil {
		return nil, fmt.Errorf("the storage address: %w", err)
	}
	s.client = *client
	s.transport = transport
	s.url = (&url.URL{
		Scheme:   "s3",
		Host:     s.bucket,
		Path:     "/" + strings.TrimSuffix(s.prefix, "/"),
		RawQuery: u.RawQuery,
	}).String()
	if s.prefix == "" {
		s.url = strings.Replace(s.url, s.bucket+"/", s.bucket, 1)
	}
	return s, nil
}

// checkBucket returns an error for a name with which no call can succeed. The library applies the same rule before each
// request. The rule is wider than that of AWS for new buckets: old buckets and other services also have capitals and
// underscores.
func checkBucket(name string) error {
	err := s3utils.CheckValidBucketName(name)
	if strings.Contains(name, ":") {
		err = errors.New("it has a port")
	}
	if err != nil {
		return fmt.Errorf("%q is not the name of a bucket (%s): write s3://BUCKET/PREFIX, "+
			"and the server as ?endpoint=https://HOST:PORT",
			name, strings.Replace(err.Error(), "Bucket name", "it", 1))
	}
	return nil
}

// newTransport returns a transport whose connections fail when they stall.
func newTransport() *http.Transport {
	dialer := &net.Dialer{Timeout: 10 * time.Second, KeepAlive: 15 * time.Second}
	return &http.Transport{
		Proxy: http.ProxyFromEnvironment,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := dialer.DialContext(ctx, network, address)
			if err != nil {
				return nil, err
			}
			return &watchedConn{c}, nil
		},
		TLSHandshakeTimeout: 10 * time.Second,
		IdleConnTimeout:     stallTimeout / 2,
		MaxIdleConnsPerHost: 16,
		DisableCompression:  true, // an object is read as it was written
		TLSClientConfig:     &tls.Config{MinVersion: tls.VersionTLS12},
	}
}

// watchedConn is a connection that fails if no byte moves in either direction for stallTimeout.
type watchedConn struct{ net.Conn }

func (c *watchedConn) Read(b []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Read(b)
}

func (c *watchedConn) Write(b []byte) (int, error) {
	c.SetDeadline(time.Now().Add(stallTimeout)) // also extends the Read that already waits for the response
	n, err := c.Conn.Write(b)
	c.SetReadDeadline(time.Now().Add(stallTimeout))
	return n, err
}

func (s *s3) String() string { return s.url }

// call runs attempt, and retries it while the store is unavailable, for a limited time. verb and name are for the
// error message.
func (s *s3) call(ctx context.Context, verb, name string, attempt func() error) error {
	begin := time.Now()
	pauses := backoff.Pauses{First: firstPause, Limit: maxPause}
	for {
		err := attempt()
		if err == nil {
			return nil
		}
		explained := s.explain(ctx, verb, name, err)
		pause := pauses.Next()
		wait := time.Duration(mathrand.Int64N(int64(pause))) + pause/4
		outOfTime := ctx.Err() != nil || time.Since(begin)+wait > s.retryTime
		if !errors.Is(explained, ErrUnavailable) || outOfTime {
			return explained
		}
		if !backoff.Sleep(ctx, wait) {
			return explained
		}
	}
}

func (s *s3) Put(ctx context.Context, name string, body io.ReaderAt, size int64) error {
	return s.put(ctx, name, body, size, false)
}

func (s *s3) PutNew(ctx context.Context, name string, body io.ReaderAt, size int64) error {
	return s.put(ctx, name, body, size, true)
}

// put stores an object. With onlyNew, it fails with ErrExists if the name is taken.
func (s *s3) put(ctx context.Context, name string, body io.ReaderAt, size int64, onlyNew bool) error {
	if err := checkName(name); err != nil {
		return err
	}
	if size > maxObjectBytes {
		return fmt.Errorf("an object of %d bytes is too large for S3, which takes %d", size, int64(maxObjectBytes))
	}
	// The service checks the MD5 of what it received before it stores it. All services know this checksum. The
	// signature covers the MD5, so a SHA-256 of the content would add nothing.
	options := minio.PutObjectOptions{SendContentMd5: true, DisableContentSha256: true, DisableMultipart: true}
	mark := ""
	if onlyNew {
		options.SetMatchETagExcept("*")
		mark = rand.Text()
		options.UserMetadata = map[string]string{writeMark: mark}
	}
	attempts := 0
	return s.call(ctx, "store", name, func() error {
		attempts++
		_, err := s.client.Client.PutObject(ctx, s.bucket, s.prefix+name, io.NewSectionReader(body, 0, size), size, options)
		exists := err != nil && minio.ToErrorResponse(err).StatusCode == http.StatusPreconditionFailed
		if onlyNew && exists && attempts > 1 {
			// An attempt whose answer was lost may have stored the object.
			info, statErr := s.client.StatObject(ctx, s.bucket, s.prefix+name, minio.StatObjectOptions{})
			if statErr == nil && info.UserMetadata[writeMark] == mark {
				return nil
			}
		}
		return err
	})
}

func (s *s3) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := checkName(name); err != nil {
		return nil, err
	}
	if length == 0 {
		return io.NopCloser(strings.NewReader("")), nil
	}
	r := &s3Reader{s: s, ctx: ctx, name: name, at: offset, end: -1}
	if length > 0 && offset+length > offset { // a sum that overflows means the end of the object too
		r.end = offset + length
	}
	if err := s.call(ctx, "read", name, r.open); err != nil {
		return nil, err
	}
	return r, nil
}

// s3Reader reads a part of an object. When the connection fails, it continues with another one.
type s3Reader struct {
	s    *s3
	ctx  context.Context
	name string
	at   int64         // the position of the next byte
	end  int64         // the position after the last byte to read; negative: the end of the object
	etag string        // from the first response; later requests require it, so that all bytes are of one version
	body io.ReadCloser // of the current response; nil after Close
}

// open requests the bytes from r.at on.
func (r *s3Reader) open() error {
	var options minio.GetObjectOptions
	switch {
	case r.end >= 0 && r.at >= r.end:
		r.body = io.NopCloser(strings.NewReader(""))
		return nil
	case r.end >= 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-%d", r.at, r.end-1))
	case r.at > 0:
		options.Set("Range", fmt.Sprintf("bytes=%d-", r.at))
	}
	if r.etag != "" {
		if err := options.SetMatchETag(r.etag); err != nil {
			return err
		}
	}
	body, info, _, err := r.s.client.GetObject(r.ctx, r.s.bucket, r.s.prefix+r.name, options)
	if err != nil {
		// The range begins at or after the end of the object. Read that as empty, as a file does.
		if minio.ToErrorResponse(err).StatusCode == http.StatusRequestedRangeNotSatisfiable {
			r.body = io.NopCloser(strings.NewReader(""))
			return nil
		}
		return err
	}
	r.body = body
	r.etag = info.ETag
	return nil
}

func (r *s3Reader) Read(b []byte) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	if r.body == nil {
		return 0, io.ErrClosedPipe
	}
	n, err := r.body.Read(b)
	r.at += int64(n)
	// Return bytes that have arrived before any error. Only a failure without bytes needs a new connection.
	if n > 0 || err == nil || errors.Is(err, io.EOF) {
		if n > 0 && !errors.Is(err, io.EOF) {
			err = nil // the next Read reports it
		}
		return n, err
	}
	r.body.Close()
	return r.resume(b, err)
}

// resume continues a Read on a new connection, after the previous one has failed with cause.
func (r *s3Reader) resume(b []byte, cause error) (n int, err error) {
	firstAttempt := true
	err = r.s.call(r.ctx, "read", r.name, func() error {
		if firstAttempt { // the failed Read counts as the first attempt, so call pauses before the next
			firstAttempt = false
			return cause
		}
		if err := r.open(); err != nil {
			return err
		}
		n, err = r.body.Read(b)
		r.at += int64(n)
		if n > 0 || errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			r.body.Close()
		}
		return err
	})
	if n > 0 {
		return n, nil
	}
	if err == nil {
		err = io.EOF
	}
	return 0, err
}

func (r *s3Reader) Close() error {
	if r.body == nil {
		return nil
	}
	body := r.body
	r.body = nil
	return body.Close()
}

// List reads all pages before it yields the first object, because some services do not sort the names.
func (s *s3) List(ctx context.Context, prefix, after string) iter.Seq2[Info, error] {
	return func(yield func(Info, error) bool) {
		var all []Info
		err := s.call(ctx, "list", "", func() error {
			all = all[:0]
			for o := range s.client.ListObjectsIter(ctx, s.bucket,
				minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true}) {
				if o.Err != nil {
					return o.Err
				}
				if name, ok := strings.CutPrefix(o.Key, s.prefix); ok && name > after && checkName(name) == nil {
					all = append(all, Info{Name: name, Size: o.Size, Changed: o.LastModified})
				}
			}
			return ctx.Err() // if ctx ends between two pages, the library ends the list without an error
		})
		if err != nil {
			yield(Info{}, err)
			return
		}
		slices.SortFunc(all, func(a, b Info) int { return strings.Compare(a.Name, b.Name) })
		for _, info := range all {
			if !yield(info, nil) {
				return
			}
		}
	}
}

func (s *s3) Delete(ctx context.Context, name string) error {
	if err := checkName(name); err != nil {
		return err
	}
	err := s.call(ctx, "delete", name, func() error {
		return s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
	})
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}
