package protocol

import "encoding/json"

// Info is the JSON of INFO. The server sends it first, and again when its cluster has changed or it stops.
type Info struct {
	ServerID     string   `json:"server_id"`
	ServerName   string   `json:"server_name"`
	Version      string   `json:"version"`
	Proto        int      `json:"proto"`
	Go           string   `json:"go"`
	Host         string   `json:"host"`
	Port         int      `json:"port"`
	Headers      bool     `json:"headers"`
	MaxPayload   int      `json:"max_payload"`
	JetStream    bool     `json:"jetstream"`
	ClientID     uint64   `json:"client_id"`
	ClientIP     string   `json:"client_ip,omitempty"`
	AuthRequired bool     `json:"auth_required,omitempty"`
	TLSRequired  bool     `json:"tls_required,omitempty"`
	Level        int      `json:"api_lvl"`
	Cluster      string   `json:"cluster,omitempty"`
	Addresses    []string `json:"connect_urls,omitempty"`
	Leaving      bool     `json:"ldm,omitempty"` // lame duck mode
}

// Line returns the operation INFO.
func (i *Info) Line() string {
	b, _ := json.Marshal(i)
	return "INFO " + string(b) + "\r\n"
}

// Options has the fields of the client's CONNECT that Tidewire uses.
type Options struct {
	Verbose      bool   `json:"verbose"`
	Echo         bool   `json:"echo"`
	Headers      bool   `json:"headers"`
	NoResponders bool   `json:"no_responders"`
	Token        string `json:"auth_token"`
	Password     string `json:"pass"`
	Name         string `json:"name"`
	Lang         string `json:"lang"`
	Version      string `json:"version"`
	Protocol     int    `json:"protocol"`      // from 1 on, the client understands a later INFO
	Hops         int    `json:"tidewire_hops"` // of a link: how many links the client's requests have gone over
}
