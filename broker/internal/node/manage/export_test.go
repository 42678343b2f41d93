package manage

import (
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/tidewire/tidewire/internal/forecast"
	adminv1 "github.com/tidewire/tidewire/proto/admin/v1"
)

func (mg *Manager) LastForecast() *atomic.Pointer[adminv1.Forecast] { return &mg.lastForecast }
func (mg *Manager) OpenForecasts(now time.Time) *forecaster         { return mg.openForecasts(now) }

func After(now time.Time, d time.Duration) *timestamppb.Timestamp { return timestamppb.New(now.Add(d)) }

const (
	ForecastDir    = forecastDir
	ForecastSeries = maxHistoryStreams
	StoredSeries   = storedSeries
)

var (
	StreamSeries = streamSeries
	LimitsOf     = limitsOf
)

func (f *forecaster) Look(now time.Time)      { f.sample(now) }
func (f *forecaster) Update(now time.Time)    { f.update(now) }
func (f *forecaster) Stored() *forecast.Store { return f.stored }
func (f *forecaster) Failed() bool            { return f.storeFailed }

func (mg *Manager) JudgeNow() { mg.examine() }

func (mg *Manager) NoteHistory() { mg.noteHistory() }

func (mg *Manager) Activity(now time.Time) []byte { return mg.activity(now).Node }
