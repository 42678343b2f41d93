package objects

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/tidewire/tidewire/internal/testing/s3test"
)

// unsorted returns a bucket that lists c and a on its first page, and b on the second.
func unsorted(t *testing.T) Store {
	server := s3test.New(t)
	server.SetFault(func(w http.ResponseWriter, r *http.Request) bool {
		const object = "<Contents><Key>some/prefix/%s</Key></Contents>"
		if r.FormValue("continuation-token") == "" {
			fmt.Fprintf(w, "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>2</NextContinuationToken>"+object+object+"</ListBucketResult>", "c", "a")
		} else {
			fmt.Fprintf(w, "<ListBucketResult>"+object+"</ListBucketResult>", "b")
		}
		return true
	})
	return open(t, server.URL)
}

func TestListOfUnsortedService(t *testing.T) {
	if got := names(t, unsorted(t), "", ""); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Errorf("got %q", got)
	}
}

// TestInterruptedList: a list is whole, or it ends with an error.
func TestInterruptedList(t *testing.T) {
	s := unsorted(t)
	for _, before := range []bool{true, false} {
		ctx, cancel := context.WithCancel(t.Context())
		if before {
			cancel()
		}
		listed, failed := 0, false
		for _, err := range s.List(ctx, "", "") {
			listed, failed = listed+1, err != nil
			cancel()
		}
		if cancel(); !failed && listed != 3 {
			t.Errorf("the list ends without an error after %d of 3 objects", listed)
		}
	}
}
