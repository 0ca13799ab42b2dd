// Delivers the results of a command's parallel work in the order of submission, from generator 4 on.
//
// Each result gets its own turn of the event loop, so the code that it wakes runs as far as it can before the next.
'use strict';

// These are the real timers, because this module loads before they are replaced.
const { clearTimeout, setImmediate, setTimeout } = require('node:timers');
const { warn } = require('./report.cjs');

/** How long a result waits for an earlier job, which may in turn be waiting for that result. */
const JOB_HOLD_LIMIT_MS = 5_000;
/** The same for an earlier call, which is slow when it is made and immediate in a replay. */
const CALL_HOLD_LIMIT_MS = 120_000;

/**
 * The place of one job or call in the order.
 *
 * @typedef {object} Ticket
 * @property {string} name
 * @property {number} holdLimit Milliseconds for which a later result waits for this one.
 */

class Sequencer {
  #position;
  /**
   * In the order of submission. The first one is always unfinished.
   *
   * @type {Set<Ticket>}
   */
  #tickets = new Set();
  /**
   * The finished ones among them, in the order in which they finished.
   *
   * @type {Map<Ticket, { since: number, deliver: () => void }>}
   */
  #held = new Map();
  /** Results that only wait for their turn of the event loop. */
  #scheduled = 0;
  /** @type {NodeJS.Timeout | undefined} */
  #stallTimer;
  #hasReported = false;

  /** @param {string} position The command's position. */
  constructor(position) {
    this.#position = position;
  }

  /** @param {Ticket} ticket */
  submit(ticket) {
    this.#tickets.add(ticket);
  }

  /**
   * Calls `deliver` after the results of all earlier tickets.
   *
   * @param {Ticket} ticket
   * @param {() => void} deliver
   */
  finish(ticket, deliver) {
    if (this.#tickets.has(ticket)) this.#held.set(ticket, { since: performance.now(), deliver });
    else this.#schedule(deliver);
    this.#advance();
  }

  /**
   * Takes a ticket out of the order. It neither waits for earlier ones nor holds later ones.
   *
   * @param {Ticket} ticket
   */
  withdraw(ticket) {
    while (this.#held.has(ticket)) this.#overtake('its signal was aborted');
    this.#tickets.delete(ticket);
    this.#advance();
  }

  /** Schedules the delivery of every finished result. Returns whether there is one. */
  releaseAll() {
    while (this.#held.size > 0) this.#overtake('a timer expired');
    return this.#scheduled > 0;
  }

  #advance() {
    for (const ticket of this.#tickets) {
      const result = this.#held.get(ticket);
      if (result === undefined) break;
      this.#tickets.delete(ticket);
      this.#held.delete(ticket);
      this.#schedule(result.deliver);
    }
    clearTimeout(this.#stallTimer);
    if (this.#held.size === 0) return;
    const [{ holdLimit }] = this.#tickets;
    const [{ since }] = this.#held.values();
    const delay = Math.max(1, since + holdLimit - performance.now());
    this.#stallTimer = setTimeout(() => this.#overtake(`it had waited ${holdLimit / 1000} s`), delay);
  }

  /** @param {string} reason */
  #overtake(reason) {
    const [ticket] = this.#tickets;
    if (!this.#hasReported) {
      this.#hasReported = true;
      warn(`command ${this.#position} got a later result before that of ${ticket.name}, because ${reason}. `
        + 'Replicas diverge if the command depends on the order of these results.');
    }
    this.withdraw(ticket);
  }

  /** @param {() => void} deliver */
  #schedule(deliver) {
    this.#scheduled += 1;
    setImmediate(() => {
      this.#scheduled -= 1;
      deliver();
    });
  }
}

module.exports = { CALL_HOLD_LIMIT_MS, JOB_HOLD_LIMIT_MS, Sequencer };
