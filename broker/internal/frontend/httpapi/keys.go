package httpapi

import (
	"fmt"
	"hash/crc32"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/tidewire/tidewire/internal/text/explain"
	logv1 "github.com/tidewire/tidewire/proto/log/v1"
	"github.com/tidewire/tidewire/proto/wire"
)

// etagOf returns the ETag of a value. It has a checksum, because a bucket that is created again reuses its revisions.
func etagOf(revision uint64, value []byte) string {
	return fmt.Sprintf(`"%d-%08x"`, revision, crc32.ChecksumIEEE(value))
}

var errChanged = &wire.Error{
	Code:    wire.CodeKeyChanged,
	Message: "the key is not as If-Match or If-None-Match says: read it again, and decide whether the change is still right",
}

// conditions are the ETags in If-Match and If-None-Match (RFC 9110, 13.1). A header that is absent has none.
type conditions struct{ match, noneMatch []string }

var etagForm = regexp.MustCompile(`^(\*|(W/)?"[^"]*")$`)

// parseConditions refuses a header that is empty or has no ETag, so that a mistake does not make a change unconditional.
func parseConditions(h http.Header) (c conditions, err error) {
	for name, tags := range map[string]*[]string{"If-Match": &c.match, "If-None-Match": &c.noneMatch} {
		for _, list := range h.Values(name) {
			for tag := range strings.SplitSeq(list, ",") {
				tag = strings.TrimSpace(tag)
				if !etagForm.MatchString(tag) {
					return c, malformed(
						"%s: %.40q is not * or an ETag: give the ETag as the node has sent it, with its quotes", name, tag)
				}
				*tags = append(*tags, tag)
			}
		}
	}
	return c, nil
}

// check says which headers hold for an entry, which is nil if the key has no value.
func (c *conditions) check(e *logv1.Entry) (match, noneMatch bool) {
	if e == nil {
		return c.match == nil, true
	}
	etag := etagOf(e.Revision, e.Value)
	match = c.match == nil || slices.Contains(c.match, "*") || slices.Contains(c.match, etag)
	noneMatch = !slices.ContainsFunc(c.noneMatch, func(tag string) bool {
		return tag == "*" || strings.TrimPrefix(tag, "W/") == etag
	})
	return match, noneMatch
}

// entry returns the present value of the request's key, or nil. sends says whether the client gets the value.
func (x *exchange) entry(sends func(*logv1.Entry) bool) (*logv1.Entry, error) {
	r := &logv1.GetValueRequest{Stream: x.path[0], Key: []byte(x.path[1])}
	got, err := readCall(x, logv1.LogService_GetValue_FullMethodName, x.records.GetValue, r,
		func(got *logv1.GetValueResponse) *logv1.GetValueResponse {
			if sends(got.Entry) {
				return got
			}
			return nil
		})
	return got.GetEntry(), err
}

// getKey answers with the value of a key.
func getKey(x *exchange) error {
	c, err := parseConditions(x.r.Header)
	if err != nil {
		return err
	}
	e, err := x.entry(func(e *logv1.Entry) bool {
		match, noneMatch := c.check(e)
		return match && noneMatch && x.r.Method == http.MethodGet
	})
	if err != nil {
		return err
	}
	if e == nil {
		return &failure{
			Reason:  "UNKNOWN_KEY",
			Message: "the key has no value",
			ID:      explain.UnknownKey.String(),
			status:  http.StatusNotFound,
		}
	}
	h := x.w.Header()
	h.Set("ETag", etagOf(e.Revision, e.Value))
	switch match, noneMatch := c.check(e); {
	case !match:
		return errChanged
	case !noneMatch:
		x.begin(http.StatusNotModified, "")
	default:
		// with the type and the headers of package web: a browser never shows or runs a value
		h.Set("Content-Disposition", "attachment")
		h.Set("Content-Length", strconv.Itoa(len(e.Value)))
		x.begin(http.StatusOK, "application/octet-stream")
		_ = x.send(e.Value) // the client may have gone
	}
	return nil
}

// changeKey calls change if the request's If-Match and If-None-Match hold. With such conditions, change gets the entry
// for which they hold, and must fail with KEY_CHANGED if the key has another entry by then. changeKey then checks the
// conditions against the new entry, and tries again.
func (x *exchange) changeKey(change func(conditional bool, e *logv1.Entry) error) error {
	c, err := parseConditions(x.r.Header)
	if err != nil {
		return err
	}
	conditional := c.match != nil || c.noneMatch != nil
	if !conditional {
		return change(conditional, nil)
	}
	for {
		e, err := x.entry(func(*logv1.Entry) bool { return false })
		if err != nil {
			return err
		}
		if match, noneMatch := c.check(e); !match || !noneMatch {
			return errChanged
		}
		if err := change(conditional, e); err == nil || !x.failureOf(err).is(wire.CodeKeyChanged) {
			return err
		}
	}
}

// putKey stores the body as the value of a key.
func putKey(x *exchange) (err error) {
	r := &logv1.PutValueRequest{Stream: x.path[0], Key: []byte(x.path[1]), Ttl: x.query.duration("ttl")}
	if x.query.err != nil {
		return x.query.err
	}
	r.Value, err = x.value(logv1.LogService_PutValue_FullMethodName, r.Stream)
	if err != nil {
		return err
	}
	return x.changeKey(func(conditional bool, e *logv1.Entry) error {
		if e != nil {
			r.Condition = &logv1.PutValueRequest_Revision{Revision: e.Revision}
		} else if conditional {
			r.Condition = &logv1.PutValueRequest_Create{Create: true}
		}
		got, err := writeCall(x, logv1.LogService_PutValue_FullMethodName, x.records.PutValue, r)
		if err != nil {
			return err
		}
		x.w.Header().Set("ETag", etagOf(got.Revision, r.Value))
		x.answer(http.StatusOK, map[string]uint64{"revision": got.Revision})
		return nil
	})
}

// deleteKey deletes the value of a key.
func deleteKey(x *exchange) error {
	err := x.changeKey(func(conditional bool, e *logv1.Entry) error {
		r := &logv1.DeleteValueRequest{Stream: x.path[0], Key: []byte(x.path[1])}
		if e != nil {
			r.Condition = &logv1.DeleteValueRequest_Revision{Revision: e.Revision}
		} else if conditional {
			return nil // there is nothing to delete
		}
		_, err := writeCall(x, logv1.LogService_DeleteValue_FullMethodName, x.records.DeleteValue, r)
		return err
	})
	if err == nil {
		x.begin(http.StatusNoContent, "")
	}
	return err
}
