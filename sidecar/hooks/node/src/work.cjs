// Decides when a command's handler has ended.
//
// A handler lasts until its response has closed, and the promises of its listeners and route functions have settled.
// It also lasts while short operations that it started are pending, even if no such promise awaits them. Those may
// belong to an endless loop, so they count only for a limited time.
'use strict';

const { createHook, executionAsyncId } = require('node:async_hooks');
// These are the real timers, because this module loads before they are replaced.
const { clearTimeout, setImmediate, setTimeout } = require('node:timers');
const { inspect } = require('node:util');
const { operationFor, realTime } = require('./operations.cjs');
const { endCommand, inheritedContext, runIn } = require('./tracking.cjs');

/** @typedef {import('./operations.cjs').Operation} Operation */

/**
 * Operations count for this long after the response. From generator 6 on, that time starts again while a promise or a
 * call to an upstream is pending.
 */
const OPERATION_LIMIT_MS = 10_000;
/** The total delay of consecutive timers that count after the response and the promises. This cuts off a polling loop. */
const TIMER_BUDGET_MS = 2_000;
/** Beyond this number, the older half is forgotten. */
const MAX_OPERATIONS = 2_048;
/** Nothing reports a cleared timer, or a promise that other code resolves. Older handlers are polled less often. */
const MIN_POLL_MS = 5;
const MAX_POLL_MS = 500;
const POLLS_PER_AGE = 16;
/** Switching the resource hook is slow, so it stays on for this long in case another command follows. */
const HOOK_IDLE_MS = 20;
const INSPECT_OPTIONS = { depth: 0, colors: false, customInspect: false, maxStringLength: 0, maxArrayLength: 0 };

/**
 * The work that started each pending asynchronous resource, by the resource's ID.
 *
 * @type {Map<unknown, Work>}
 */
const owners = new Map();
/** The handlers whose operations count, and those among them that a check has found unfinished. */
let followed = 0;
let lingering = 0;
/**
 * Disables the resource hook.
 *
 * @type {NodeJS.Timeout | undefined}
 */
let idleTimer;

/** Slows down every promise, so it is enabled only while it is needed. */
const resourceHook = createHook({
  init(id, type, _, resource) {
    if (type !== 'PROMISE' && type !== 'TickObject') currentWork()?.noteResource(id, type, resource);
  },
  after(id) {
    if (owners.size > 0) owners.get(id)?.finishResource(id);
    if (lingering > 0) currentWork()?.checkSoon();
  },
});

/** Returns the work of the handler that the running code belongs to, if it is tracked. */
function currentWork() {
  if (followed === 0) return undefined;
  const context = inheritedContext();
  if (context !== undefined || owners.size === 0) return context?.command.work;
  const id = executionAsyncId();
  const owner = owners.get(id);
  return owner?.losesContext(id) ? owner : undefined;
}

/** Records that the running code's handler, if any, has failed. */
function noteFailure() {
  const work = currentWork();
  if (work !== undefined) work.hasFailed = true;
}

/** What one handler has left to do. */
class Work {
  /** The request's method and target. */
  route = '';
  /**
   * The real time since which nothing but timers has been pending.
   *
   * @type {number | undefined}
   */
  onlyTimersSince;
  /** Whether one of its promises was rejected, or an exception has escaped from it. */
  hasFailed = false;
  #onEnd;
  /**
   * A command that ends with this handler.
   *
   * @type {import('./command.cjs').Command | undefined}
   */
  #command;
  /** @type {import('node:http').ServerResponse | undefined} */
  #response;
  /** @type {(Promise<unknown> | WeakRef<Promise<unknown>>)[]} */
  #promises = [];
  /**
   * By the ID of a resource, or else by the operation itself.
   *
   * @type {Map<unknown, Operation>}
   */
  #operations = new Map();
  /** The total delay of the longest sequence of short timers that has run, and the value up to which timers count. */
  #waited = 0;
  #timerHorizon = Infinity;
  /** @type {number | undefined} */
  #respondedAt;
  /** The real time at which operations stop counting. */
  #operationDeadline = Infinity;
  #wasAborted = false;
  #isFollowed = true;
  #isLingering = false;
  #isCheckDue = false;
  #hasEnded = false;
  /** @type {NodeJS.Timeout | undefined} */
  #pollTimer;

  /** @param {() => void} onEnd */
  constructor(onEnd) {
    this.#onEnd = onEnd;
    if (followed++ === 0) resourceHook.enable();
  }

  get hasResponded() {
    return this.#respondedAt !== undefined;
  }

  /** @param {import('node:http').ServerResponse} response The application has not seen its request yet. */
  start(response) {
    this.#response = response;
    this.route = `${response.req.method} ${response.req.url}`;
  }

  /** @param {import('./command.cjs').Command} command It has responded, and lasts until this handler ends. */
  prolong(command) {
    if (this.#hasEnded) endCommand(command);
    else this.#command = command;
  }

  /** Returns whether an exit of the process leaves nothing undone. The callback that exits counts as finished. */
  canExit() {
    this.#remove(executionAsyncId());
    const hasResponded = this.hasResponded || Boolean(this.#response?.writableEnded);
    return hasResponded && !this.#hasPendingPromise() && !this.#hasPendingOperation();
  }

  /** @param {number} id */
  losesContext(id) {
    return Boolean(this.#operations.get(id)?.losesContext);
  }

  /** @param {unknown} promise */
  hasPromise(promise) {
    return this.#promises.some((entry) => (entry instanceof WeakRef ? entry.deref() : entry) === promise);
  }

  /** @param {Promise<unknown>} promise */
  addPromise(promise) {
    if (!this.#isFollowed) return;
    if (this.#promises.length >= MAX_OPERATIONS) this.#promises.length = MAX_OPERATIONS / 2;
    this.#promises.push(promise);
  }

  /**
   * @param {Operation} operation
   * @param {unknown} key
   */
  addOperation(operation, key = operation) {
    if (!this.#isFollowed) return;
    if (this.#operations.size >= MAX_OPERATIONS) this.#prune();
    this.#operations.set(key, operation);
  }

  /**
   * @param {number} id
   * @param {string} type
   * @param {object} resource
   */
  noteResource(id, type, resource) {
    const operation = this.#isFollowed ? operationFor(type, resource) : undefined;
    if (operation === undefined) return;
    if (operation.delay !== undefined) {
      const runningTimerDue = this.#operations.get(executionAsyncId())?.due ?? 0;
      operation.due = Math.max(this.#waited, runningTimerDue) + operation.delay;
    }
    this.addOperation(operation, id);
    owners.set(id, this);
  }

  /** @param {number} id A resource whose callback has run. */
  finishResource(id) {
    const operation = this.#operations.get(id);
    this.#waited = Math.max(this.#waited, operation?.due ?? 0);
    if (!operation?.isReusable) this.#remove(id);
    this.checkSoon();
  }

  /** @param {boolean} wasAborted Whether the application failed to end the response. Its promises may then never settle. */
  noteResponse(wasAborted) {
    if (this.hasResponded) return;
    this.#respondedAt = realTime();
    this.#operationDeadline = this.#respondedAt + OPERATION_LIMIT_MS;
    this.#response = undefined;
    this.#wasAborted = wasAborted;
    this.#timerHorizon = this.#waited + TIMER_BUDGET_MS;
    this.checkSoon();
  }

  /** Checks at the end of this turn of the event loop, when the code that was woken has run as far as it can. */
  checkSoon() {
    if (this.#isCheckDue || this.#hasEnded || !this.hasResponded) return;
    this.#isCheckDue = true;
    runIn(undefined, setImmediate, undefined, [() => this.#check()]);
  }

  /** Stops tracking without reporting the end. */
  abandon() {
    this.#hasEnded = true;
    this.#promises = [];
    this.#stopFollowing();
    clearTimeout(this.#pollTimer);
    if (this.#command !== undefined) endCommand(this.#command);
  }

  #check() {
    this.#isCheckDue = false;
    if (this.#hasEnded) return;
    const now = realTime();
    const age = now - (this.#respondedAt ?? 0);
    if (this.#wasAborted && age >= OPERATION_LIMIT_MS) this.#promises = [];
    const isAwaited = this.#hasPendingPromise();
    if (this.#command !== undefined && (isAwaited || this.#hasPendingOperation(({ isUpstreamCall }) => isUpstreamCall))) {
      this.#operationDeadline = now + OPERATION_LIMIT_MS;
    }
    if (now >= this.#operationDeadline) this.#stopFollowing();
    if (isAwaited) {
      this.#timerHorizon = this.#waited + TIMER_BUDGET_MS;
    } else if (!this.#hasPendingOperation()) {
      this.abandon();
      this.#onEnd();
      return;
    }
    if (isAwaited || this.#hasPendingOperation(({ delay }) => delay === undefined)) this.onlyTimersSince = undefined;
    else this.onlyTimersSince ??= now;
    if (this.#isFollowed && !this.#isLingering) {
      this.#isLingering = true;
      lingering += 1;
    }
    clearTimeout(this.#pollTimer);
    const delay = Math.min(MAX_POLL_MS, MIN_POLL_MS + Math.floor(age / POLLS_PER_AGE));
    this.#pollTimer = setTimeout(() => this.checkSoon(), delay).unref();
  }

  /** Keeps only weak references, because a promise that the garbage collector frees can never settle. */
  #hasPendingPromise() {
    const pending = [];
    for (const entry of this.#promises) {
      const promise = entry instanceof WeakRef ? entry.deref() : entry;
      const state = promise && stateOf(promise);
      this.hasFailed ||= state === 'rejected';
      if (promise === undefined || state !== 'pending') continue;
      pending.push(entry instanceof WeakRef ? entry : new WeakRef(promise));
    }
    this.#promises = pending;
    return pending.length > 0;
  }

  /** @param {(operation: Operation) => boolean | undefined} matches */
  #hasPendingOperation(matches = () => true) {
    for (const operation of this.#operations.values()) {
      if ((operation.due ?? 0) <= this.#timerHorizon && matches(operation) && operation.isPending()) return true;
    }
    return false;
  }

  #prune() {
    for (const [key, operation] of this.#operations) {
      if (!operation.isPending()) this.#remove(key);
    }
    for (const key of this.#operations.keys()) {
      if (this.#operations.size <= MAX_OPERATIONS / 2) break;
      this.#remove(key);
    }
  }

  /** @param {unknown} key */
  #remove(key) {
    this.#operations.delete(key);
    owners.delete(key);
  }

  #stopFollowing() {
    if (!this.#isFollowed) return;
    this.#isFollowed = false;
    for (const key of this.#operations.keys()) this.#remove(key);
    if (this.#isLingering) lingering -= 1;
    if (--followed === 0) disableHookSoon();
  }
}

function disableHookSoon() {
  idleTimer ??= setTimeout(() => followed === 0 && resourceHook.disable(), HOOK_IDLE_MS).unref();
  idleTimer.refresh();
}

/**
 * Reads a promise's state without calling `then`, which would hide an unhandled rejection from the application.
 *
 * @param {Promise<unknown>} promise
 */
function stateOf(promise) {
  try {
    return /^[^{]*\{\s+<(pending|rejected)>/.exec(inspect(promise, INSPECT_OPTIONS))?.[1] ?? 'fulfilled';
  } catch {
    return 'fulfilled'; // Only formatting a result can throw.
  }
}

module.exports = { Work, currentWork, noteFailure };
