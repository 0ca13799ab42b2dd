// What each generator does. A log names its generator, so a released row must never change.
'use strict';

const GENERATOR_VERSIONS = [1, 2, 3, 4, 5, 6, 7, 8];

/** The first generator that has each capability. All later ones have it too. */
const FIRST_GENERATOR = {
  /** Parallel branches have their own random values. */
  taskEntropy: 2,
  /** Tracers get the real clock and real randomness. */
  realTracers: 2,
  /** The time-ordered IDs of LangChain and LangGraph depend only on the command. */
  orderedIds: 2,
  /** Commands may run at the same time. */
  overlap: 3,
  /** Each function that draws has its own random values. */
  callerEntropy: 4,
  /** The clock omits short waits until they exceed a total. */
  shortWaits: 4,
  /** The results of jobs and calls arrive in the order of submission. */
  orderedResults: 4,
  /** The monotonic clock follows log time. */
  monotonicClock: 5,
  /** Signers that draw plain nonces get real randomness. */
  signatureNonces: 5,
  /** SQLite's time and random functions have the command's values. */
  sqlValues: 5,
  /** A command's requests to its own class name it, so that they do not wait for its handler. */
  ownReads: 5,
  /** A command lasts until its handler ends, however long after the response that is. */
  handlerCalls: 6,
  /** A draw through Next.js's wrappers belongs to the function that calls them. */
  nextWrappers: 6,
  /** A request for a URL under an upstream's prefix goes to the sidecar. */
  routedCalls: 7,
  /** `fetch` accepts a recorded response as a stream, and each read returns one event or line. */
  streamedCalls: 7,
  /** Every HTTP call goes to the sidecar with its task, time limits and proxy. Other traffic is refused. */
  recordedByDefault: 8,
  /** Work that has lost the command's values keeps its position and routes. */
  lateCalls: 8,
  /** The reads of a stream with `decree-quiet` hold back neither other results nor the end of the handler. */
  quietStreams: 8,
  /** `fs.mkdtemp` draws its names from the command's entropy. */
  temporaryNames: 8,
};

/** @typedef {keyof typeof FIRST_GENERATOR} Capability */

/**
 * @param {number} version The generator's version.
 * @param {Capability} capability
 */
function hasCapability(version, capability) {
  return version >= FIRST_GENERATOR[capability];
}

module.exports = { FIRST_GENERATOR, GENERATOR_VERSIONS, hasCapability };
