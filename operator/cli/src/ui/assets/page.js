// Refreshes the element with `data-live` from the server's HTML. Everything else works without this script.

const MIN_DELAY_MS = 1000;
/** The delay is at least this multiple of the last refresh's duration, so that a costly view is refreshed rarely. */
const DELAY_FACTOR = 3;
const MAX_DELAY_MS = 15_000;
const TIMEOUT_MS = 45_000;
/** An older view does not count as live. */
const MAX_AGE_MS = 2000;
const STATE_INTERVAL_MS = 250;
const TONES = { Live: 'good', Delayed: 'warning', Paused: 'warning', Disconnected: 'bad' };

let isPaused = false;
/** When the request for the shown content was sent. */
let shownAt = 0;
/**
 * Why the last refresh failed. It is empty if the view itself says so.
 * @type {string | undefined}
 */
let problem;

/** @param {string} id */
function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no #${id}`);
  return found;
}

/**
 * Whether a refresh would take away the user's selection, keyboard focus or click.
 * @param {Element} region
 */
function isInUse(region) {
  const selection = getSelection();
  const isSelected = selection?.type === 'Range' && selection.containsNode(region, true);
  return isSelected || region.querySelector(':focus-visible, :active') !== null;
}

/**
 * @param {number} age
 * @returns {keyof typeof TONES}
 */
function state(age) {
  if (problem !== undefined) return 'Disconnected';
  if (isPaused || isInUse(element('view'))) return 'Paused';
  return age > MAX_AGE_MS ? 'Delayed' : 'Live';
}

function showState() {
  const elapsed = performance.now() - shownAt;
  const connection = state(elapsed);
  const age = elapsed > MAX_AGE_MS ? `Updated ${Math.floor(elapsed / 1000)} s ago` : '';
  // A screen reader announces every assignment.
  for (const [id, text] of Object.entries({ connection, age, problem: problem ?? '' })) {
    if (element(id).textContent !== text) element(id).textContent = text;
  }
  element('connection').className = `badge ${TONES[connection]}`;
  element('problem').hidden = !problem;
  element('refresh').hidden = !element('view').hasAttribute('data-live');
  document.body.classList.toggle('disconnected', connection === 'Disconnected');
}

/**
 * Keeps what the user has opened and scrolled.
 * @param {Element} region
 * @param {Element} fresh
 */
function replace(region, fresh) {
  const opened = [...region.querySelectorAll('details')].map((details) => details.open);
  fresh.querySelectorAll('details').forEach((details, index) => details.toggleAttribute('open', opened[index] ?? false));
  if (region.isEqualNode(fresh)) return;
  const offsets = [...region.querySelectorAll('.scroll, pre')].map((box) => ({ left: box.scrollLeft, top: box.scrollTop }));
  region.replaceWith(fresh);
  fresh.querySelectorAll('.scroll, pre').forEach((box, index) => box.scrollTo(offsets[index]));
}

/**
 * A paused page asks too, so that it notices a lost connection.
 * @param {Element} region
 */
async function refresh(region) {
  const sent = performance.now();
  const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), 'text/html');
  const fresh = page.getElementById('view');
  const isSameView = page.title === document.title;
  if (!fresh || response.status >= 500) {
    const why = (page.querySelector('.empty p') ?? page.body).textContent;
    problem = isSameView ? '' : `This view is out of date. ${why}`;
    return;
  }
  problem = undefined;
  if (isPaused || isInUse(region)) return;
  if (isSameView) {
    replace(region, fresh);
    shownAt = sent;
  } else {
    // An error has begun or ended, so the controls differ too.
    location.reload();
  }
}

async function poll() {
  const region = document.querySelector('[data-live]');
  const started = performance.now();
  if (region && !document.hidden) {
    await refresh(region).catch(() => {
      problem = 'The decree command does not respond. If you restarted it, open the address that it printed.';
    });
  }
  setTimeout(poll, Math.min(MAX_DELAY_MS, Math.max(MIN_DELAY_MS, DELAY_FACTOR * (performance.now() - started))));
}

if (document.querySelector('[data-live]')) {
  element('pause').addEventListener('click', () => {
    isPaused = !isPaused;
    element('pause').textContent = isPaused ? 'Resume' : 'Pause';
  });
  showState();
  setInterval(showState, STATE_INTERVAL_MS);
  setTimeout(poll, MIN_DELAY_MS);
}

addEventListener('beforeunload', () => document.body.classList.add('loading'));
addEventListener('pageshow', () => document.body.classList.remove('loading'));
addEventListener('keydown', (event) => {
  const search = document.getElementById('search');
  if (search && event.key === '/' && !event.ctrlKey && !event.metaKey && !(event.target instanceof HTMLInputElement)) {
    event.preventDefault();
    search.focus();
  }
});
