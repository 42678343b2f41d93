import { render } from 'preact'
import 'uplot/dist/uPlot.min.css'
import './style.css'
import { App } from './app.jsx'
import { resumeSignIn } from './credentials.js'
import { escapeAllText } from './printable.js'
import { ignoreRepeats } from './repeats.js'

escapeAllText()
ignoreRepeats()
resumeSignIn()
render(<App />, document.getElementById('app'))
