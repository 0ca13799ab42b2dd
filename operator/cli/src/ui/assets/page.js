// Refreshes the element with `data-live` from the server's HTML. Everything else works without this script.

const MIN_DELAY_MS = 2000;
/** The delay is at least this multiple of the last refresh's duration, so that a costly view is refreshed rarely. */
const DELAY_FACTOR = 10;
const MAX_DELAY_MS = 60_000;
const TIMEOUT_MS = 45_000;
const TONES = { Live: 'good', Paused: 'neutral', Disconnected: 'bad' };

let isPaused = false;

/** @param {string} id */
function element(id) {
  const found = document.getElementById(id);
  if (!found) throw new Error(`the page has no #${id}`);
  return found;
}

/**
 * @param {keyof typeof TONES} state
 * @param {string} [problem]
 */
function show(state, problem = '') {
  // A screen reader announces every assignment.
  for (const [id, text] of Object.entries({ connection: state, problem })) {
    if (element(id).textContent !== text) element(id).textContent = text;
  }
  element('connection').className = `badge ${TONES[state]}`;
  element('problem').hidden = !problem;
  document.body.classList.toggle('disconnected', state === 'Disconnected');
}

/**
 * Whether a refresh would take away the user's selection, keyboard focus or click.
 * @param {Element} region
 */
function isInUse(region) {
  const selection = getSelection();
  const isSelected = selection?.type === 'Range' && selection.containsNode(region, true);
  return isSelected || region.querySelector(':focus-visible, :active, details[open]') !== null;
}

/**
 * @param {Element} region
 * @param {Element} fresh
 */
function replace(region, fresh) {
  if (region.isEqualNode(fresh)) return;
  const offsets = [...region.querySelectorAll('.scroll, pre')].map((box) => ({ left: box.scrollLeft, top: box.scrollTop }));
  region.replaceWith(fresh);
  fresh.querySelectorAll('.scroll, pre').forEach((box, index) => box.scrollTo(offsets[index]));
}

/** @param {Element} region */
async function refresh(region) {
  const response = await fetch(location.href, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  const page = new DOMParser().parseFromString(await response.text(), 'text/html');
  const fresh = page.getElementById('view');
  const isSameView = page.title === document.title;
  if (!fresh || response.status >= 500) {
    const why = (page.querySelector('.empty p') ?? page.body).textContent;
    show('Disconnected', isSameView ? '' : `This view is out of date. ${why}`);
  } else if (isPaused || isInUse(region)) {
    show('Paused');
  } else if (isSameView) {
    replace(region, fresh);
    show('Live');
    element('refresh').hidden = !fresh.hasAttribute('data-live');
  } else {
    // An error has begun or ended, so the controls differ too.
    location.reload();
  }
}

async function poll() {
  const region = document.querySelector('[data-live]');
  const started = performance.now();
  if (region && !isPaused && !document.hidden) {
    await refresh(region).catch(() => {
      show('Disconnected', 'The decree command does not respond. If you restarted it, open the address that it printed.');
    });
  }
  setTimeout(poll, Math.min(MAX_DELAY_MS, Math.max(MIN_DELAY_MS, DELAY_FACTOR * (performance.now() - started))));
}

if (document.querySelector('[data-live]')) {
  element('refresh').hidden = false;
  element('pause').addEventListener('click', () => {
    isPaused = !isPaused;
    element('pause').textContent = isPaused ? 'Resume' : 'Pause';
    show(isPaused ? 'Paused' : 'Live');
  });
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
