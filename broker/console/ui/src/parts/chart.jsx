import { useEffect, useRef, useState } from 'preact/hooks'
import uPlot from 'uplot'
import { clock, sizeRate } from '../format.js'

// These colours have enough contrast on light and on dark. The lines also differ in their dashes.
const colours = ['#1690ad', '#d1700f', '#9a6bdb', '#3a9a4a', '#d4558b']
const dashes = [[], [7, 4], [2, 3]]
const byteSteps = Array.from({ length: 45 }, (_, i) => 2 ** i) // so that the axis has round numbers of KiB or MiB
const height = 170 // px
const leastSeconds = 60 // that the axis of time spans

// Chart draws lines over times, which are in ms. A line has a label and values, with null for one that is not known. With band, the second
// and third line are the edges of a range around the first.
//
// The caption has the last values as text, or those under the pointer; with summary, it has that text until the pointer is in the chart.
export function Chart({ title, times, lines, format, band, summary }) {
  const box = useRef()
  const plot = useRef()
  const [pointed, setPointed] = useState(null)
  const data = [times.map((t) => t / 1000), ...lines.map((line) => line.values)]
  const labels = lines.map((line) => line.label).join()
  useEffect(() => {
    const ink = () => getComputedStyle(box.current).color
    const axis = { stroke: ink, font: '12px system-ui, sans-serif', grid: { stroke: '#8883', width: 1 }, ticks: { show: false } }
    const u = new uPlot({
      width: box.current.clientWidth,
      height,
      padding: [10, 30, 0, 0],
      legend: { show: false },
      cursor: { y: false, drag: { x: false } },
      scales: {
        x: { range: timeRange },
        y: { range: (_, min, max) => [0, max > 0 ? 1.1 * max : 1] },
      },
      axes: [
        { ...axis, size: 28, space: 80, values: (_, at) => at.map((t) => clock(t * 1000).slice(11, band ? 16 : 19)) },
        { ...axis, size: 80, space: 36, ...(format === sizeRate && { incrs: byteSteps }), values: (_, at) => at.map(format) },
      ],
      series: [{}, ...lines.map((_, i) => (band && i > 0
        ? { stroke: 'transparent', points: { show: false } }
        : { stroke: colours[i % colours.length], dash: dashes[i % dashes.length], width: 2, points: { show: true, size: 4, filter: alone } }))],
      bands: band ? [{ series: [3, 2], fill: `${colours[0]}33` }] : [],
      hooks: { setCursor: [(self) => setPointed(self.cursor.idx)] },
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
  useEffect(() => plot.current.setData(data), [labels, times.at(-1), band && lines[0].values.join()])

  const at = pointed ?? times.length - 1
  return (
    <figure class="card">
      <figcaption>
        <strong>{title}</strong>
        <span class="legend">
          {pointed != null && times[at] && <span>{clock(times[at]).slice(11, 19)}</span>}
          {summary && pointed == null ? summary : lines.map((line, i) => (
            <span>
              {!band && <i style={{ borderColor: colours[i % colours.length], borderStyle: ['solid', 'dashed', 'dotted'][i % dashes.length] }} />}
              {line.label} <b>{line.values[at] == null ? '–' : format(line.values[at])}</b>
            </span>
          ))}
        </span>
      </figcaption>
      <div class="plot" ref={box} aria-hidden="true" />
    </figure>
  )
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
