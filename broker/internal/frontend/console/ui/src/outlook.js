// The past and the forecast of a rate (RateForecast in node.proto) on one axis of time.

const halfHour = 30 * 60_000

// byPresentRate reports whether a forecast only assumes that the present rate goes on. The forecasts of older nodes are all learned.
export const byPresentRate = ({ basis }) => basis === 'FORECAST_BASIS_PRESENT_RATE'

// outlook returns the points of the past, with measured, and then those of the forecast, with mean, low and high. A value stands in the middle
// of its step. A forecast from the present rate is flat, so it gets little more room than the past.
export function outlook(rate) {
  const step = 1000 * parseFloat(rate.pastStep)
  const began = Date.parse(rate.pastStartTime)
  const past = rate.past.map((value, i) => ({ time: began + (i + 0.5) * step, measured: value === 'NaN' ? null : value }))
  const start = Date.parse(rate.startTime)
  const ended = past.length ? began + past.length * step : start
  const last = byPresentRate(rate) ? ended + Math.max(past.length * step || 0, 2 * halfHour) : Infinity
  const all = rate.mean.map((mean, i) => ({ time: start + (i + 0.5) * halfHour, mean, low: rate.low[i], high: rate.high[i] }))
  const present = all.find((p) => p.time + halfHour / 2 > ended)
  return [...past, ...(present ? [{ ...past.at(-1), ...present, time: ended }] : []), ...all.filter((p) => p.time > ended && p.time <= last)]
}

// peak returns the highest rate of a forecast, and when its half hour begins.
export function peak({ mean, startTime }) {
  const value = Math.max(...mean)
  return { value, time: Date.parse(startTime) + mean.indexOf(value) * halfHour }
}
