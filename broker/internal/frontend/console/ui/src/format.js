// Numbers and times as the user reads them.

const whole = new Intl.NumberFormat('en-US', { maximumFractionDigits: 0 })
const short = new Intl.NumberFormat('en-US', { maximumSignificantDigits: 3, notation: 'compact' })
const three = (n) => String(Number(n.toPrecision(n >= 1000 ? 4 : 3)))

export const count = (n) => whole.format(n)
export const compact = (n) => short.format(n)
export const rate = (n) => `${short.format(n)}/s`
export const counted = (n, noun) => `${count(n)} ${noun}${Number(n) === 1 ? '' : 's'}`
export const sum = (list, of) => list.reduce((total, item) => total + Number(of(item)), 0)

export function size(bytes) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB']
  let n = Number(bytes)
  let unit = 0
  for (; n >= 1024 && unit < units.length - 1; unit++) n /= 1024
  return `${three(n)} ${units[unit]}`
}

export const sizeRate = (bytes) => `${size(bytes)}/s`

const exactSizes = [['PiB', 2 ** 50], ['TiB', 2 ** 40], ['TB', 1e12], ['GiB', 2 ** 30], ['GB', 1e9], ['MiB', 2 ** 20], ['MB', 1e6], ['KiB', 1024], ['kB', 1000], ['B', 1]]
const exactSpans = [['days', 86400e3], ['h', 3600e3], ['min', 60e3], ['s', 1000], ['ms', 1]]

/**
 * inLargestUnit writes an amount in the first unit that divides it.
 * @param {bigint} amount
 * @param {[string, number][]} units the last one is 1
 * @returns {string}
 */
function inLargestUnit(amount, units) {
  const [name, factor] = units.find(([, f]) => amount >= f && amount % BigInt(f) === 0n) ?? units.at(-1)
  return `${count(amount / BigInt(factor))} ${name}`
}

/**
 * exactSize writes a limit or another setting, which is never rounded.
 * @param {string | number} bytes
 * @returns {string}
 */
export const exactSize = (bytes) => inLargestUnit(BigInt(bytes), exactSizes)

/**
 * exactSpan is exactSize for a duration of the API. Settings have whole milliseconds.
 * @param {string} duration such as "1.5s"
 * @returns {string}
 */
export const exactSpan = (duration) => inLargestUnit(BigInt(Math.round(1000 * parseFloat(duration))), exactSpans).replace(/^1 days$/, '1 day')

/**
 * atMost marks a figure that is an upper limit.
 * @param {boolean | undefined} upperLimit
 * @param {string} figure
 * @returns {string}
 */
export const atMost = (upperLimit, figure) => (upperLimit ? `at most ${figure}` : figure)

// span writes a measured number of seconds, rounded to one unit.
export function span(seconds) {
  if (seconds < 1) return `${three(Math.max(seconds, 0) * 1000)} ms`
  if (seconds < 10) return `${Number(seconds.toFixed(1))} s`
  if (seconds < 120) return `${Math.round(seconds)} s`
  if (seconds < 2 * 3600) return `${Math.round(seconds / 60)} min`
  if (seconds < 2 * 86400) return `${Math.round(seconds / 3600)} h`
  return `${Math.round(seconds / 86400)} days`
}

// until returns the seconds from now to a time of the API; below 0 if it is past.
export const until = (time, now = Date.now()) => (Date.parse(time) - now) / 1000
export const age = (time, now) => span(-until(time, now))

// foretold writes a time of a forecast, which has none for what is more than a week away.
export function foretold(time, now) {
  if (!time) return 'not within a week'
  return until(time, now) < 1 ? 'now' : `in ${span(until(time, now))}`
}

// clock writes a time in the user's time zone.
export function clock(time) {
  const at = new Date(time)
  return new Date(at - at.getTimezoneOffset() * 60_000).toISOString().replace('T', ' ').replace('Z', '')
}

const offsets = new Intl.DateTimeFormat('en-US', { timeZoneName: 'shortOffset' })

/**
 * zone names the user's time zone at a time, such as UTC+1.
 * @param {string | number} time
 * @returns {string}
 */
export const zone = (time) => offsets.formatToParts(new Date(time)).find((part) => part.type === 'timeZoneName').value.replace('GMT', 'UTC').replace(/\+0$/, '')

/**
 * moment writes a time with its zone.
 * @param {string | number} time
 * @param {number} [from] where in the result of clock it begins; 11 leaves out the date
 * @param {number} [to] where it ends: 16 after the minutes, 19 after the seconds, 23 after the milliseconds
 * @returns {string}
 */
export const moment = (time, from = 0, to = 19) => `${clock(time).slice(from, to)} ${zone(time)}`

// sentence makes a sentence of a message of the node. A name such as corp:ann at its start keeps its case.
export const sentence = (text) => (/^[\w-]+:\S/.test(text) ? text : text.charAt(0).toUpperCase() + text.slice(1)) + (/[.?]$/.test(text) ? '' : '.')
