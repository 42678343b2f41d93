package manage

import (
	"sync/atomic"
	"time"

	"github.com/tidewire/tidewire/cluster"
	"github.com/tidewire/tidewire/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func (mg *Manager) Foretold() *atomic.Pointer[adminv1.Forecast] { return &mg.foretold }
func (mg *Manager) LatestForecast() *adminv1.Forecast           { return mg.latestForecast() }
func (mg *Manager) OpenForecasts(now time.Time) *forecasts      { return mg.openForecasts(now) }

var After = after
var ConsumerSeries = consumerSeries

const ForecastDir = forecastDir
const ForecastSeries = forecastSeries

func (f *forecasts) Disk(in *forecast.Forecast, streams []*streamHere, now time.Time) *adminv1.DiskForecast {
	return f.disk(in, streams, now)
}
func (f *forecasts) Forget()                    { f.forget() }
func (f *forecasts) Read() *forecast.Store      { return f.read }
func (f *forecasts) Sample(now time.Time) error { return f.sample(now) }
func (f *forecasts) Stored() *forecast.Store    { return f.stored }
func (f *forecasts) Update(now time.Time)       { f.update(now) }

var MostBytes = mostBytes

const StoredSeries = storedSeries

type StreamHere = streamHere

func NewStreamHere(rate float64, stored forecast.Stored) *streamHere {
	return &streamHere{Stream: new(cluster.Stream), rate: rate, Stored: stored}
}

var StreamSeries = streamSeries

func (mg *Manager) AccessService() *accessService { return &accessService{manager: mg} }
func (mg *Manager) AdminNode() *adminNode         { return &adminNode{manager: mg} }

func (mg *Manager) JudgeNow() { mg.judge() }

func (mg *Manager) NoteHistory() { mg.noteHistory() }
