package manage

import (
	"context"
	"net"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/tidewire/tidewire/broker/internal/access"
	"github.com/tidewire/tidewire/broker/internal/base/env"
	"github.com/tidewire/tidewire/broker/internal/consume"
	"github.com/tidewire/tidewire/broker/internal/disk"
	"github.com/tidewire/tidewire/broker/internal/engine"
	"github.com/tidewire/tidewire/broker/internal/frontend/admin"
	"github.com/tidewire/tidewire/broker/internal/frontend/calls"
	"github.com/tidewire/tidewire/broker/internal/frontend/httpapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/inside"
	"github.com/tidewire/tidewire/broker/internal/frontend/logapi"
	"github.com/tidewire/tidewire/broker/internal/frontend/native"
	"github.com/tidewire/tidewire/broker/internal/frontend/nats"
	"github.com/tidewire/tidewire/broker/internal/frontend/port"
	"github.com/tidewire/tidewire/broker/internal/frontend/records"
	"github.com/tidewire/tidewire/broker/internal/frontend/web"
	"github.com/tidewire/tidewire/broker/internal/observe/outlook"
	"github.com/tidewire/tidewire/broker/internal/observe/recorder"
	"github.com/tidewire/tidewire/broker/internal/observe/steps"
	"github.com/tidewire/tidewire/broker/internal/peer"
	"github.com/tidewire/tidewire/broker/internal/placement"
	"github.com/tidewire/tidewire/broker/internal/replica"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

// Manager is the part of a node that serves operators: it runs the servers for gRPC and HTTP, and computes health,
// metrics, findings and forecasts.
type Manager struct {
	*env.Env
	disk      *disk.Disk
	guard     *access.Guard
	peers     *peer.Peers
	replicas  *replica.Replicas
	consumers *consume.Consumers
	placer    *placement.Placer
	engine    *engine.Engine
	port      *port.Port
	server    *native.Server
	loopback  *inside.Loopback
	nats      *nats.Server
	recorder  *recorder.Recorder

	gate            *calls.Gate
	web             *web.Server
	Admin           *admin.Server
	LogAPI          *logapi.Service
	pulses          pulses
	traffic         trafficWatch
	series          steps.History // the recent metrics of the cluster, to find sudden changes
	lags            lagWatch
	serving         sync.WaitGroup // the goroutines of web and admin
	lastForecast    atomic.Pointer[adminv1.Forecast]
	lastReport      atomic.Pointer[outlook.Report] // from which lastForecast is made
	lastExamination atomic.Pointer[examination]    // nil before the first examination

	elected atomic.Bool // after the start, all partitions have had the time to elect a leader
}

// New returns the Manager of a node. It starts nothing.
func New(
	nodeEnv *env.Env,
	dk *disk.Disk,
	guard *access.Guard,
	peers *peer.Peers,
	replicas *replica.Replicas,
	consumers *consume.Consumers,
	placer *placement.Placer,
	eng *engine.Engine,
	clientPort *port.Port,
	server *native.Server,
	loopback *inside.Loopback,
	natsServer *nats.Server,
	rec *recorder.Recorder,
) *Manager {
	mg := &Manager{
		Env:       nodeEnv,
		disk:      dk,
		guard:     guard,
		peers:     peers,
		replicas:  replicas,
		consumers: consumers,
		placer:    placer,
		engine:    eng,
		port:      clientPort,
		server:    server,
		loopback:  loopback,
		nats:      natsServer,
		recorder:  rec,
	}
	peer.Handle(mg.peers, peer.AskStatus, func(_ context.Context, r placement.StatusRequest) (placement.NodeStatus, error) {
		return mg.status(r), nil
	})
	mg.handleConsole()
	peer.Handle(mg.peers, peer.AskOutlook, mg.answerOutlook)
	peer.Handle(mg.peers, peer.AskSteps, func(context.Context, peer.Nothing) (steps.Found, error) {
		return mg.series.Steps(), nil
	})
	return mg
}

// StartHTTP starts the servers for HTTP and gRPC. Their connections come from the client port, or from the admin port.
func (mg *Manager) StartHTTP() {
	mg.gate = calls.NewGate(mg.Env, mg.guard)
	rs := records.New(mg.Env, mg.guard, mg.engine, mg.loopback.NewPool(records.ClientName))
	mg.LogAPI = logapi.New(mg.Env, mg.guard, mg.replicas, rs)
	mg.Admin = admin.New(admin.Parts{
		Env:       mg.Env,
		Disk:      mg.disk,
		Guard:     mg.guard,
		Peers:     mg.peers,
		Replicas:  mg.replicas,
		Consumers: mg.consumers,
		Recorder:  mg.recorder,
		Placer:    mg.placer,
		Engine:    mg.engine,
		Gate:      mg.gate,
		Log:       mg.LogAPI,
		Observer:  mg,
	})
	mg.web = web.New(mg.webConfig(rs, httpapi.New(mg.Env, mg.gate, rs)))
	mg.pulses.ready.Store(true)
	serve := func(what string, serve func(net.Listener) error, l net.Listener) {
		mg.serving.Go(func() {
			if err := serve(l); err != nil && !mg.Draining.Load() {
				mg.Log.Error("a server has ended unexpectedly", zap.String("server", what), zap.Error(err))
			}
		})
	}
	serve("web", mg.web.Serve, mg.port.HTTP1)
	serve("admin", mg.Admin.Serve, mg.port.HTTP2)
}

// Disconnect closes the connections of the HTTP and gRPC servers at once. StopHTTP must follow.
func (mg *Manager) Disconnect() {
	expired, cancel := context.WithCancel(context.Background())
	cancel()
	mg.Admin.Disconnect()
	_ = mg.web.Stop(expired) // StopHTTP reports the errors
}

// StopHTTP stops the HTTP and gRPC servers. Calls in progress may finish until ctx ends.
func (mg *Manager) StopHTTP(ctx context.Context) (err error) {
	mg.port.CloseAdminPort()
	if mg.web != nil {
		mg.LogAPI.Drain()
		mg.Admin.Stop(ctx)
		err = mg.web.Stop(ctx) // the console calls LogAPI too
		mg.LogAPI.Close()
		mg.serving.Wait()
	}
	return err
}
