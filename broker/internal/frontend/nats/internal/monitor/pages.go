package monitor

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/url"
	"runtime"
	"strconv"
	"time"

	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/jsapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/natscodec/protocol"
)

// Server is a snapshot of the NATS front end, from which one request for a page is answered.
type Server struct {
	Info          *protocol.Info // what it tells every client
	Counts        *Counts
	Routes        int
	CatalogLeader string                   // the name of that node; empty: none is known
	Connect       func() net.Conn          // returns a new connection, as the client that asks for the page
	Led           func(stream string) bool // reports whether a stream has a leader
}

// Page returns a page as JSON.
func (s *Server) Page(ctx context.Context, u *url.URL) ([]byte, error) {
	switch u.Path {
	case "/jsz":
		p, err := s.jsz(ctx, u.Query())
		if err != nil {
			return nil, err
		}
		return json.Marshal(p)
	case "/varz":
		return json.Marshal(s.varz())
	case "/connz":
		return json.Marshal(s.connz(u.Query()))
	case "/subsz":
		_, sum := s.Counts.measure()
		return json.Marshal(struct {
			header
			Subscriptions int `json:"num_subscriptions"`
		}{s.header(), sum.Subscriptions})
	case "/routez":
		return json.Marshal(struct {
			header
			Routes int `json:"num_routes"`
		}{s.header(), s.Routes})
	}
	return nil, fmt.Errorf("there is no page %q", u.Path)
}

// header begins each page.
type header struct {
	Server string    `json:"server_id"`
	Now    time.Time `json:"now"`
}

func (s *Server) header() header { return header{Server: s.Info.ServerID, Now: time.Now().UTC()} }

func (s *Server) varz() any {
	_, sum := s.Counts.measure()
	return struct {
		header
		Name       string        `json:"server_name"`
		Version    string        `json:"version"`
		MaxPayload int           `json:"max_payload"`
		Cluster    jsapi.Cluster `json:"cluster"`
		Start      time.Time     `json:"start"`
		Uptime     string        `json:"uptime"`
		Cores      int           `json:"cores"`
		Threads    int           `json:"gomaxprocs"`
		Routes     int           `json:"routes"`
		Remotes    int           `json:"remotes"` // there is one route to each node
		usage
		totals
	}{
		header:     s.header(),
		Name:       s.Info.ServerName,
		Version:    s.Info.Version,
		MaxPayload: s.Info.MaxPayload,
		Cluster:    jsapi.Cluster{Name: s.Info.Cluster},
		Start:      s.Counts.start.UTC(),
		Uptime:     uptime(s.Counts.start),
		Cores:      runtime.NumCPU(),
		Threads:    runtime.GOMAXPROCS(0),
		Routes:     s.Routes,
		Remotes:    s.Routes,
		usage:      s.Counts.process.usage(),
		totals:     sum,
	}
}

// maxConnections is how many clients /connz lists at a time.
const maxConnections = 1024

func (s *Server) connz(query url.Values) any {
	offset, _ := strconv.Atoi(query.Get("offset")) // an invalid value counts as 0; the answer shows the values used
	limit, _ := strconv.Atoi(query.Get("limit"))
	if limit <= 0 || limit > maxConnections {
		limit = maxConnections
	}
	all, _ := s.Counts.measure()
	part, place := jsapi.Paged(all, offset, limit)
	return struct {
		header
		jsapi.Page
		Count       int          `json:"num_connections"`
		Connections []connection `json:"connections"`
	}{header: s.header(), Page: place, Count: len(part), Connections: part}
}
