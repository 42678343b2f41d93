import { useState } from 'preact/hooks'
import { Failure, Field, Page, submit } from '../parts/page.jsx'

export function SignIn({ error, onToken }) {
  const [token, setToken] = useState('')
  return (
    <Page title="Sign in">
      <Failure error={error} />
      <p>This node has to know who you are. Enter a token, or give your browser a client certificate and load the page again.</p>
      <form class="fields card" onSubmit={submit(() => onToken(token.trim()))}>
        <Field label="Token" type="password" required pattern="\s*[!-~]+\s*" wide value={token} onValue={setToken}
          hint={<>An administrator makes one with <code>tidewire token create NAME</code>. The browser keeps it until you close this tab.</>} />
        <button class="primary">Sign in</button>
      </form>
    </Page>
  )
}
