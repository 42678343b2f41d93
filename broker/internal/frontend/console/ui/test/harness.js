// Starts real nodes and a real browser for the tests. The tests wait for events; the only time limit is one for a test that hangs.
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { after } from 'node:test'
import { fileURLToPath } from 'node:url'
import { chromium } from 'playwright-core'

const build = fileURLToPath(new URL('../../../../../../build', import.meta.url))
const axe = readFileSync(new URL('../node_modules/axe-core/axe.min.js', import.meta.url), 'utf8')
const patience = 120_000 // ms

const executablePath = process.env.CHROMIUM ??
  process.env.PATH.split(':').flatMap((dir) => ['chromium', 'chromium-browser', 'google-chrome'].map((name) => `${dir}/${name}`)).find(existsSync)
assert.ok(executablePath, 'the tests need Chromium: put it on the PATH, or name it in CHROMIUM')
const browser = await chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] })
after(() => browser.close())

// newPage returns an empty page, for a test that does not open the console.
export async function newPage(t) {
  const page = await browser.newPage({ ignoreHTTPSErrors: true })
  page.setDefaultTimeout(patience)
  t.after(() => page.close())
  return page
}

// dev runs `tidewire dev` with more flags until the test ends. It returns the address that it prints for the console, and all that it printed.
export async function dev(t, ...flags) {
  const dir = mkdtempSync(`${tmpdir()}/tidewire-console-`)
  const env = { PATH: `${build}:${process.env.PATH}`, HOME: dir }
  const child = spawn('tidewire', ['dev', `${dir}/data`, '--listen', '127.0.0.1:0', '--nats-listen', 'none', ...flags], { env, stdio: ['ignore', 'pipe', 'inherit'] })
  const ended = once(child, 'exit')
  t.after(async () => {
    child.kill()
    await ended
    rmSync(dir, { recursive: true })
  })
  let welcome = ''
  await new Promise((resolve, reject) => {
    child.stdout.on('data', (text) => (welcome += text).includes('Ctrl-C') && resolve())
    ended.then(() => reject(new Error(`the node has ended: ${welcome}`)), reject)
  })
  const url = /console +(\S+)/.exec(welcome)[1]
  const certs = /TIDEWIRE_CERTS=(\S+)/.exec(welcome)?.[1]
  Object.assign(env, certs && { TIDEWIRE_CERTS: certs })
  return {
    url,
    welcome,
    certs,
    dir, // in which sh runs
    // sh runs a command line in a shell, and returns what it prints. Unless the line is one of the console, it gets the node's address.
    sh: (line, { shown = false } = {}) => execFileSync('sh', ['-ec', line], { env: { ...env, ...(!shown && { TIDEWIRE_SERVER: new URL(url).host }) }, encoding: 'utf8', stdio: 'pipe', cwd: dir }),
  }
}

// processOf returns the process id of a node that `dev --nodes` has started.
export const processOf = (cluster, node) => Number(new RegExp(`node ${node} .* process (\\d+)`).exec(cluster.welcome)[1])

// open returns a page that shows a place in the console. The test fails if the page throws an error, violates its policy, or asks another host
// than the node and its issuer.
export async function open(t, node, place = '', options = {}) {
  const context = await browser.newContext({ viewport: { width: 1280, height: 860 }, ignoreHTTPSErrors: true, timezoneId: 'Europe/Berlin', ...options })
  context.setDefaultTimeout(patience)
  const page = await context.newPage()
  const faults = []
  const allowed = [node.url, new URL('/sign-in', node.url).href, ...(node.issuer ? [`${node.issuer.url}/`] : [])]
  page.on('pageerror', (error) => faults.push(error.stack))
  page.on('dialog', (dialog) => faults.push(`a script has opened a window: ${dialog.message()}`))
  page.on('console', (m) => m.type() === 'error' && !m.text().startsWith('Failed to load resource') && faults.push(m.text()))
  page.on('request', (r) => allowed.some((url) => r.url().startsWith(url)) || faults.push(`a request for ${r.url()}`))
  t.after(async () => {
    await page.unrouteAll({ behavior: 'ignoreErrors' })
    await context.close()
    assert.deepEqual(faults, [])
  })
  await page.goto(`${node.url}#/${place}`)
  return page
}

export const phone = { viewport: { width: 360, height: 740 }, deviceScaleFactor: 2, isMobile: true, hasTouch: true }

// inspect checks the accessibility of the page and that it fits the window, in light and in dark, and saves a screenshot of each.
export async function inspect(page, name) {
  await page.locator('h1').waitFor()
  await page.locator('.loading').first().waitFor({ state: 'detached' })
  await page.evaluate(axe)
  mkdirSync(`${build}/console`, { recursive: true })
  for (const colorScheme of ['dark', 'light']) {
    await page.emulateMedia({ colorScheme })
    const violations = await page.evaluate(async () => (await axe.run({ preload: false, rules: { 'target-size': { enabled: true } } })).violations
      .map((v) => `${v.id}: ${v.nodes.map((n) => `${n.html} ${n.failureSummary}`).slice(0, 3)}`))
    await page.screenshot({ path: `${build}/console/${name}-${colorScheme}.png`, fullPage: true, caret: 'initial' })
    assert.deepEqual(violations, [], `${name}, ${colorScheme}`)
  }
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), page.viewportSize().width, `${name} is wider than the window`)
}

// column returns the texts in a column of a table, when the table has so many rows.
export async function column(page, table, title, rows) {
  const found = page.getByRole('table', { name: table, exact: true }).and(page.locator(`[aria-rowcount="${rows + 1}"]`))
  await found.waitFor()
  return found.evaluate((el, wanted) => {
    const at = [...el.tHead.rows[0].cells].findIndex((cell) => cell.textContent === wanted)
    return [...el.querySelectorAll('tbody tr[aria-rowindex]')].map((row) => row.cells[at].textContent)
  }, title)
}

// shownCommand returns the last command line on the page.
export const shownCommand = (page) => page.locator('.command code').last().textContent()

export const click = (page, name) => page.getByRole('button', { name, exact: true }).click()
export const field = (page, label) => page.getByLabel(label, { exact: true })
export const lines = (text) => text.trim().split('\n').map((line) => JSON.parse(line))

// problem returns the error at a field.
export const problem = (page, label) => field(page, label).and(page.locator('[aria-invalid]')).locator('+ [role=alert]').textContent()
