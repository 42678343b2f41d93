package env

import (
	"errors"

	"github.com/tidewire/tidewire/broker/internal/base/scope"
	"github.com/tidewire/tidewire/internal/auth"
	"github.com/tidewire/tidewire/internal/catalog"
	"github.com/tidewire/tidewire/proto/wire"
)

// concern wraps an error with the names of the stream, subject or consumer that it is about.
type concern struct {
	error
	about wire.About
}

func (c *concern) Unwrap() error { return c.error }

// Concerning attaches the names in about to err, for AboutOf. It returns nil for nil. The client gets these names, so
// pass only those that it has sent or may see.
func Concerning(err error, about wire.About) error {
	if err == nil {
		return nil
	}
	return &concern{error: err, about: about}
}

// AboutOf returns the names of what an error is about. Names from a wrapped error take precedence over those from the
// errors that wrap it.
func AboutOf(err error) (a wire.About) {
	switch e := err.(type) {
	case nil:
		return a
	case *concern:
		a = e.about
	case *wire.Error:
		a = e.About
	case *catalog.StreamError:
		a.Stream = e.Stream
	case *auth.DeniedError:
		switch e.Action {
		case auth.Publish, auth.Read:
			a.Subject = e.Resource
		case scope.UseConsumer, scope.SeeConsumer:
			a.Consumer = e.Resource
		case auth.Describe, auth.CreateStream, auth.UpdateStream, auth.DeleteStream,
			auth.EraseRecords, auth.TransferLeadership:
			a.Stream = e.Resource
		}
	}
	if a.Stream != "" && wire.ValidStreamName(a.Stream) != nil { // such as an id
		a.Stream = ""
	}
	return AboutOf(errors.Unwrap(err)).Or(a)
}

// StreamNameOf returns the name of the stream that captures a subject, or "". It prefers a stream that is not deleted.
// It implements failures.Book.StreamOf.
func (env *Env) StreamNameOf(subject string) (name string) {
	for _, st := range env.Catalog.State().Streams {
		if st.Captures(subject) {
			name = st.Name
			if st.Deleted == 0 {
				break
			}
		}
	}
	return name
}
