package main

import (
	"encoding/json"
	"time"
)

// The parts of the commands' JSON that tests read.
type (
	autopilotJSON struct {
		Mode     string `json:"mode"`
		Previous string `json:"previous"`
	}
	backupJSON struct {
		ID      string   `json:"id"`
		Records uint64   `json:"records"`
		Streams []string `json:"streams"`
	}
	certJSON struct {
		Name     string     `json:"name"`
		Status   string     `json:"status"`
		Reason   string     `json:"reason"`
		NotAfter *time.Time `json:"not_after"`
	}
	clientJSON struct {
		ID        string `json:"id"`
		Protocol  string `json:"protocol"`
		Door      string `json:"door"`
		Name      string `json:"name"`
		Published struct {
			Records          uint64  `json:"records"`
			RecordsPerSecond float64 `json:"records_per_second"`
		} `json:"published"`
	}
	clientsJSON struct {
		Clients []clientJSON `json:"clients"`
	}
	configChecked struct {
		OK       bool `json:"ok"`
		Problems []struct {
			ID    string `json:"id"`
			Where string `json:"where"`
			What  string `json:"what"`
		} `json:"problems"`
	}
	contextJSON struct {
		Name    string `json:"name"`
		InForce bool   `json:"in_force"`
	}
	forecastJSON struct {
		Reason string    `json:"reason"`
		Disk   *struct{} `json:"disk"`
	}
	mirrorJSON struct {
		Copied    uint64  `json:"copied"`
		Behind    *uint64 `json:"behind_records"`
		Consumers int     `json:"consumers"`
	}
	nodeJSON struct {
		ID        uint64   `json:"id"`
		Cluster   string   `json:"cluster"`
		Addresses []string `json:"addresses"`
		Uptime    float64  `json:"uptime_s"`
		Disk      struct {
			Total uint64 `json:"total_bytes"`
			Free  uint64 `json:"free_bytes"`
		} `json:"disk"`
		Limits []struct{} `json:"limits"`
	}
	pubSummary struct {
		Records uint64 `json:"records"`
		Bytes   uint64 `json:"bytes"`
		Latency *struct {
			Count uint64  `json:"count"`
			P50   float64 `json:"p50_us"`
		} `json:"ack_latency"`
		Quorum int `json:"quorum"`
		Voters int `json:"voters"`
	}
	purged struct {
		Copies  []struct{ Place string } `json:"copies"`
		Partial bool                     `json:"copies_partial"`
	}
	quotaJSON struct {
		Who    string `json:"who"`
		Limits []struct {
			Name  string `json:"name"`
			Limit uint64 `json:"limit"`
		} `json:"limits"`
	}
	shownSetting struct {
		Key    string          `json:"key"`
		Value  json.RawMessage `json:"value"`
		Origin string          `json:"origin"`
		Change string          `json:"change"`
	}
	topJSON struct {
		Streams []struct {
			Records   uint64 `json:"records"`
			Consumers int    `json:"consumers"`
		} `json:"streams"`
		Consumers []struct {
			Left    uint64   `json:"left"`
			Trouble []string `json:"trouble"`
		} `json:"consumers"`
		Nodes []struct {
			Reachable bool `json:"reachable"`
		} `json:"nodes"`
	}
)
