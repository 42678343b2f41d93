// The points of the charts. Each has a time in ms by the browser's clock. A point with nothing else is a gap.
import { call } from './api.js'

export const keptMs = 30 * 60_000 // as long as the nodes remember (consolehistory.go)
const holeMs = 30_000 // no line connects points that are further apart

// join returns the points and then the later ones of more, without those that are too old for a chart.
export function join(points, more) {
  const last = points.at(-1)?.time ?? -Infinity
  const later = more.filter((p) => p.time > last)
  if (!later.length) return points
  const gap = points.length && later[0].time - last > holeMs ? [{ time: last + 1 }] : []
  return [...points, ...gap, ...later].filter((p) => p.time > later.at(-1).time - keptMs)
}

// remember returns the points with one more, which has these fields and the present time; without fields, it adds none. At first, and after
// the page has rested, it fills the time before with the answer to a call for the past (history.go).
export async function remember(points = [], fields, name, request, signal) {
  const time = Date.now()
  points = points.filter((p) => p.time < time) // the clock may have gone back
  if (!points.length || time - points.at(-1).time > holeMs) {
    const past = await call(name, request, signal).catch(() => []) // the chart works without its past
    // The newest point may be only a moment old, which is too short for a rate.
    points = join(points, past.slice(0, -1).map(({ age, ...point }) => ({ ...point, time: time - age })))
  }
  return fields ? join(points, [{ ...fields, time }]) : points
}
