// The user's token: entered by hand, or from an OIDC issuer by the code flow with PKCE (RFC 7636).
//
// Everything stays in this tab's sessionStorage. It is no cookie, so the browser never sends it by itself. The page verifies no token: the
// node does. Only a call starts a renewal, so a hidden tab asks the issuer nothing until the user returns.
//
// A copy of a tab inherits its sessionStorage, and an issuer that sees a refresh token twice may revoke the grant. So each sign-in has a Web
// Lock, which its tab holds, and a tab that does not get the lock forgets the tokens.
import { fromText, toBase64 } from './bytes.js'

const signedInKey = 'tidewire.signed-in' // { token }; from an issuer also { issuer, lock, refreshToken, renewAt, waitAt }
const pendingKey = 'tidewire.signing-in' // { issuer, state, verifier, place }, while the user is at the issuer

const issuerMs = 10_000 // how long the issuer may take to answer
const retryMs = 5000 // between renewals that fail
const marginMs = 30_000 // a token should outlast the call that it is sent with
const lockMs = 2000 // after a reload, how long the browser may take to release the lock of the previous page

const load = (key) => JSON.parse(sessionStorage.getItem(key))
const save = (key, value) => sessionStorage.setItem(key, JSON.stringify(value))

let starting // the claim to the stored sign-in, and the exchange of the code with which the page was loaded
let renewing // one at a time, because an issuer may take a refresh token only once
let trouble // why the last sign-in or renewal failed

export const hasToken = () => load(signedInKey) !== null

// setToken forgets everything, and then keeps a token that the user has entered, if any.
export function setToken(token) {
  trouble = undefined
  sessionStorage.removeItem(pendingKey)
  sessionStorage.removeItem(signedInKey)
  if (token) save(signedInKey, { token })
}

// currentToken returns the token for a call, or undefined. It waits for a renewal only if the token is about to expire.
export async function currentToken() {
  await starting
  const held = load(signedInKey)
  if (held?.refreshToken && Date.now() >= held.renewAt) {
    renewing ??= renew(held).finally(() => (renewing = undefined))
    if (Date.now() >= held.waitAt) await renewing
  }
  return load(signedInKey)?.token
}

// whyUnknown returns what to tell a user whom the node has refused with this error. A user who has not tried to sign in is told nothing.
export function whyUnknown(error) {
  const held = load(signedInKey)
  if (!held) return trouble
  if (!held.issuer || Date.now() < held.waitAt) return error
  return new IssuerError(`your session has expired, so sign in again. The console could not renew it: ${trouble?.message ?? 'the issuer gave no refresh token'}`, trouble)
}

// IssuerError is a failure at the issuer. said is the issuer's own text. refused means that the same request would fail again.
class IssuerError extends Error {
  constructor(message, { said, refused } = {}) {
    super(message)
    Object.assign(this, { said, refused })
  }
}

const refusal = (issuer, { error, error_description: description }) =>
  new IssuerError(`the issuer ${issuer.url} has refused`, { said: [error, description].filter(Boolean).join(': '), refused: true })

// refusesForGood reports whether a request with this answer will never give a token. An answer without an OAuth error code may come from a
// proxy. The commands decide alike, in judgeAnswer of cmd/tidewire/internal/cli.
function refusesForGood(status, code) {
  const busy = status >= 500 || [408, 429].includes(status) || ['temporarily_unavailable', 'server_error', 'slow_down'].includes(code)
  return Boolean(code) && !busy
}

// listIssuers returns the issuers through which people can sign in.
export async function listIssuers(signal) {
  const response = await fetch('/sign-in', { signal })
  return response.ok ? (await response.json()).issuers : [] // an older node, or a proxy that passes only /console
}

const redirectURI = () => `${location.origin}/console`
const base64URL = (bytes) => toBase64(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')
const random = () => base64URL(crypto.getRandomValues(new Uint8Array(32)))
const ofClient = (issuer) => ({ client_id: issuer.client_id, ...(issuer.resource && { resource: issuer.resource }) })

// answers reports whether the browser reaches the issuer. Any status will do.
export const answers = (issuer) =>
  fetch(issuer.token_endpoint, { method: 'HEAD', mode: 'no-cors', credentials: 'omit', signal: AbortSignal.timeout(issuerMs) }).then(() => true, () => false)

// beginSignIn sends the user to the issuer.
export async function beginSignIn(issuer) {
  const [state, verifier] = [random(), random()]
  const url = new URL(issuer.authorization_endpoint)
  const params = {
    ...ofClient(issuer),
    response_type: 'code',
    redirect_uri: redirectURI(),
    scope: issuer.scopes.join(' '),
    state,
    code_challenge: base64URL(new Uint8Array(await crypto.subtle.digest('SHA-256', fromText(verifier)))),
    code_challenge_method: 'S256',
    ...(issuer.scopes.includes('offline_access') && { prompt: 'consent' }), // or the issuer may ignore that scope (OpenID Connect Core, 11)
  }
  for (const [name, value] of Object.entries(params)) url.searchParams.set(name, value)
  save(pendingKey, { issuer, state, verifier, place: location.hash })
  location.assign(url)
}

// resumeSignIn takes up the sign-in that the tab has stored or is returning from. Call it once, before the first call to the node.
export function resumeSignIn() {
  const returned = takeAnswer()
  starting = forgetIfCopy().then(() => returned && redeem(returned)).catch((error) => (trouble = error))
}

async function forgetIfCopy() {
  const held = load(signedInKey)
  if (!held?.refreshToken || (await hold(held.lock))) return
  sessionStorage.removeItem(signedInKey)
  trouble = new Error('this tab is a copy of another one, which keeps the session, so sign in again here')
}

// hold takes a lock for as long as the page lives, and reports whether it got it.
const hold = (lock) => new Promise((resolve) => {
  navigator.locks.request(`${signedInKey}.${lock}`, { signal: AbortSignal.timeout(lockMs) }, () => {
    resolve(true)
    return new Promise(() => {})
  }).catch(() => resolve(false))
})

// takeAnswer takes the issuer's answer out of the URL, if there is one, and returns to the page that was open.
function takeAnswer() {
  const answer = Object.fromEntries(new URLSearchParams(location.search))
  if (!answer.code && !answer.error) return
  const pending = load(pendingKey)
  sessionStorage.removeItem(pendingKey)
  history.replaceState(null, '', location.pathname + (pending?.place ?? ''))
  return { pending, answer }
}

async function redeem({ pending, answer }) {
  if (!pending || answer.state !== pending.state) throw new IssuerError('this tab did not start that sign-in, so sign in again')
  const { issuer, verifier } = pending
  if ('iss' in answer && answer.iss !== issuer.url) throw new IssuerError(`the answer is not from the issuer ${issuer.url}, so sign in again`) // RFC 9207
  if (answer.error) throw refusal(issuer, answer)
  const tokens = await askForToken(issuer, { grant_type: 'authorization_code', code: answer.code, code_verifier: verifier, redirect_uri: redirectURI() })
  const lock = random()
  await hold(lock) // before there is anything to copy
  save(signedInKey, { ...tokens, lock })
}

async function renew(held) {
  let next, failure
  try {
    next = await askForToken(held.issuer, { grant_type: 'refresh_token', refresh_token: held.refreshToken })
  } catch (error) {
    failure = error
    next = { ...held, refreshToken: error.refused ? undefined : held.refreshToken, renewAt: Math.min(Date.now() + retryMs, held.waitAt) }
  }
  if (load(signedInKey)?.token !== held.token) return // the user has signed out meanwhile
  trouble = failure
  save(signedInKey, { ...next, lock: held.lock })
}

// askForToken returns what to keep under signedInKey, except the lock.
async function askForToken(issuer, grant) {
  const asked = Date.now()
  const body = new URLSearchParams({ ...ofClient(issuer), ...grant })
  const response = await fetch(issuer.token_endpoint, { method: 'POST', body, credentials: 'omit', redirect: 'error', signal: AbortSignal.timeout(issuerMs) })
    .catch(() => { // the browser does not tell a page which of the two it is
      throw new IssuerError(`the issuer ${issuer.url} does not answer, or does not allow requests from ${location.origin} (CORS)`)
    })
  const got = await response.json().catch(() => null)
  if (refusesForGood(response.status, got?.error)) throw refusal(issuer, got)
  if (!response.ok || !got || got.error) throw new IssuerError(`the issuer ${issuer.url} has failed with status ${response.status}`, { said: got?.error })
  const token = issuer.token === 'id' ? got.id_token : got.access_token
  const lifetime = lifetimeOf(token)
  if (!(lifetime > 0)) throw new IssuerError(`the issuer ${issuer.url} sent no ${issuer.token === 'id' ? 'ID' : 'access'} token that is a JWT with an expiry`, { refused: true })
  return {
    token,
    issuer,
    refreshToken: got.refresh_token ?? grant.refresh_token,
    renewAt: asked + lifetime / 2,
    waitAt: asked + lifetime - Math.min(marginMs, lifetime / 3),
  }
}

// lifetimeOf returns for how many ms a new JWT is valid, or NaN. If the token has iat, a wrong clock of the browser does not matter.
function lifetimeOf(token) {
  try {
    const { exp, iat = Date.now() / 1000 } = JSON.parse(atob(token.split('.')[1].replaceAll('-', '+').replaceAll('_', '/')))
    return (exp - iat) * 1000
  } catch {
    return NaN
  }
}
