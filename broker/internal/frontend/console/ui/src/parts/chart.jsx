import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { clock, moment, sizeRate } from '../format.js'

// These colours have enough contrast on light and on dark. The lines also differ in their dashes.
const colours = ['#1690ad', '#d1700f', '#9a6bdb', '#3a9a4a', '#d4558b']
const dashes = [[], [7, 4], [2, 3]]
const byteSteps = Array.from({ length: 45 }, (_, i) => 2 ** i) // so that the axis has round numbers of KiB or MiB
const height = 170 // px
const mostNamed = 4 // events near the pointer
const leastSeconds = 60 // that the axis of time spans

// Chart draws lines over times, which are in ms. A line has a label and values, with null for one that is not known. The caption has the last
// values as text, or those under the pointer.
//
// A chart with a range shows the future too. It shades the room between range.low and range.high, which belong to the last line, and marks the
// present. Its caption has values only under the pointer.
//
// marks are events, each with a time and a text. The chart draws a line at each, and names those near the pointer below it.
export function Chart({ title, times, lines, format, range, marks = [], children }) {
  const box = useRef()
  const plot = useRef()
  const [pointed, setPointed] = useState(null)
  const marked = useRef()
  marked.current = marks
  const data = [times.map((t) => t / 1000), ...lines.map((line) => line.values), ...(range ? [range.low, range.high] : [])]
  const shade = `${colours[(lines.length - 1) % colours.length]}33`
  const labels = lines.map((line) => line.label).join()
  // A layout effect ends when the chart leaves the page, and other effects end later. uPlot may still draw once more, when box is empty.
  useLayoutEffect(() => {
    const style = getComputedStyle(box.current)
    const ink = () => style.color
    const axis = { stroke: ink, font: '12px system-ui, sans-serif', grid: { stroke: '#8883', width: 1 }, ticks: { show: false } }
    const u = new uPlot({
      width: box.current.clientWidth,
      height,
      padding: [range ? 18 : 10, 30, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: {
        x: { range: timeRange },
        y: { range: (_, min, max) => [0, max > 0 ? 1.1 * max : 1] },
      },
      axes: [
        { ...axis, size: 28, space: 80, values: (_, at) => at.map((t) => (range ? hourOrDay(t * 1000) : clock(t * 1000).slice(11, 19))) },
        { ...axis, size: 80, space: 36, ...(format === sizeRate && { incrs: byteSteps }), values: (_, at) => at.map(format) },
      ],
      series: [{}, ...data.slice(1).map((_, i) => (i >= lines.length
        ? { stroke: 'transparent', points: { show: false } }
        : { stroke: colours[i % colours.length], dash: dashes[i % dashes.length], width: 2, points: { show: true, size: 4, filter: alone } }))],
      bands: range ? [{ series: [lines.length + 2, lines.length + 1], fill: shade }] : [],
      hooks: { setCursor: [(self) => setPointed(self.cursor.idx)], draw: [(self) => (range ? markNow(self, ink()) : markEvents(self, marked.current, ink()))] },
    }, data, box.current)
    plot.current = u
    const resized = new ResizeObserver(([entry]) => u.setSize({ width: entry.contentRect.width, height }))
    const redraw = () => u.redraw(false, true)
    resized.observe(box.current)
    addEventListener('theme', redraw)
    return () => {
      resized.disconnect()
      removeEventListener('theme', redraw)
      u.destroy()
    }
  }, [labels])
  useEffect(() => plot.current.setData(data), [labels, times.at(-1), marks.length, range && `${data} ${clock(Date.now()).slice(0, 16)}`])

  const at = pointed ?? (range ? null : times.length - 1)
  const shown = (values) => (values[at] == null ? '–' : format(values[at]))
  const reach = Math.max(times.at(-1) - times[0], 1000 * leastSeconds) / 50
  const near = pointed == null ? [] : marks.filter((m) => Math.abs(m.time - times[pointed]) <= Math.max(reach, 5000)).sort((a, b) => b.change - a.change)
  return (
    <figure class="card">
      <figcaption>
        <strong>{title}</strong>
        {children}
        <span class="legend">
          {pointed != null && times[at] && <span>{clock(times[at]).slice(11, range ? 16 : 19)}</span>}
          {lines.map((line, i) => (!range || at == null || line.values[at] != null) && (
            <span>
              <i style={{ borderColor: colours[i % colours.length], borderStyle: ['solid', 'dashed', 'dotted'][i % dashes.length] }} />
              {line.label} {at != null && <b>{shown(line.values)}</b>}
            </span>
          ))}
          {range && at == null && <span><i class="range" style={{ background: shade }} />{range.label}</span>}
          {range?.low[at] != null && <b>{shown(range.low)} to {shown(range.high)}</b>}
        </span>
      </figcaption>
      <div class="plot" ref={box} aria-hidden="true" />
      {near.length > 0 && <ul class="marks">{near.slice(0, mostNamed).map((m) => <li>{moment(m.time, 11)} <bdi>{m.text}</bdi></li>)}</ul>}
    </figure>
  )
}

// hourOrDay writes a time on an axis that spans days.
const hourOrDay = (time) => clock(time).slice(11, 16).replace('00:00', new Date(time).toLocaleDateString('en-US', { weekday: 'short' }))

// markNow draws a line at the present, and names it.
function markNow({ ctx, bbox, valToPos }, ink) {
  const x = Math.round(valToPos(Date.now() / 1000, 'x', true))
  if (x < bbox.left || x > bbox.left + bbox.width) return
  ctx.save()
  Object.assign(ctx, { fillStyle: ink, font: `${12 * devicePixelRatio}px system-ui, sans-serif`, textAlign: 'center', textBaseline: 'bottom' })
  ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height)
  ctx.fillText('now', x, bbox.top - devicePixelRatio)
  ctx.restore()
}

// markEvents draws a thin line at each event, with a triangle on top if it is an administrative change.
function markEvents({ ctx, bbox, valToPos }, marks, ink) {
  const side = 4 * devicePixelRatio
  ctx.save()
  ctx.fillStyle = ink
  for (const { time, change } of marks) {
    const x = Math.round(valToPos(time / 1000, 'x', true))
    if (!(x >= bbox.left && x <= bbox.left + bbox.width)) continue
    ctx.globalAlpha = change ? 0.8 : 0.3
    ctx.fillRect(x, bbox.top, devicePixelRatio, bbox.height)
    if (change) ctx.fill(new Path2D(`M${x + devicePixelRatio / 2} ${bbox.top} l${-side} ${-2 * side} h${2 * side} z`))
  }
  ctx.restore()
}

// timeRange ends the axis at the last point. It does not use the range that uPlot offers, which spans days for a single point.
function timeRange(u) {
  const last = u.data[0].at(-1) ?? Date.now() / 1000
  return [Math.min(u.data[0][0] ?? last, last - leastSeconds), last]
}

// alone returns the points without a neighbour, which no line would show.
function alone(u, series) {
  const values = u.data[series]
  return values.flatMap((v, i) => (v != null && values[i - 1] == null && values[i + 1] == null ? [i] : []))
}
