package raft

import (
	"reflect"
	"strings"
	"testing"
)

// A method that another package needs must not become public through an alias or a wrapper.
func TestInternalMethodsStayPrivate(t *testing.T) {
	for want, values := range map[string][]any{
		"Ask Call CallContext Close Connect Forget Generation Links Pipeline RoundTrips SendBeat Serve Silence": {new(Mux)},

		"Get GetUint64 InDoubt NoteTorn Set SetUint64 Term Voted": {new(Stable)},

		"Call CallContext Pipeline": {generationPeers{}},
		"GetRPCHeader":              {new(InstallRecordsRequest)},
		"Error Unwrap": {
			new(NotLeaderError), new(PeerError), new(RemoteError), new(FormatError), new(VersionError), new(StableError),
		},
		"": {
			new(ServerID), new(Member), new(Link), new(Descriptor), new(ConfirmRequest), new(ConfirmResponse), new(ForwardRequest),
			new(ForwardResponse), new(RecordsRequest), new(RecordsResponse), new(EntriesRequest), new(EntriesResponse),
		},
	} {
		for _, v := range values {
			var names []string
			for m := range reflect.TypeOf(v).Methods() {
				names = append(names, m.Name)
			}
			if got := strings.Join(names, " "); got != want {
				t.Errorf("%T has the methods %q, want %q", v, got, want)
			}
		}
	}
}
