// Replaces the `Date` constructor.
'use strict';

/**
 * This function's source is also evaluated in `vm` contexts, so it must not refer to anything outside itself.
 *
 * @param {() => number | undefined} wallTime
 */
function replaceDate(wallTime) {
  const RealDate = globalThis.Date;
  const realNow = RealDate.now;
  RealDate.now = function now() {
    return wallTime() ?? realNow();
  };

  /** @param {unknown[]} args */
  function Date(...args) {
    const time = args.length === 0 || new.target === undefined ? wallTime() : undefined;
    if (new.target === undefined) return time === undefined ? RealDate() : new RealDate(time).toString();
    if (new.target !== Date) return Reflect.construct(RealDate, time === undefined ? args : [time], new.target);
    return time === undefined ? new RealDate(.../** @type {[]} */ (args)) : new RealDate(time);
  }
  // This includes the prototype, so dates that the runtime creates remain instances of the replacement.
  Object.defineProperties(Date, Object.getOwnPropertyDescriptors(RealDate));
  RealDate.prototype.constructor = Date;
  Object.defineProperty(globalThis, 'Date', { value: Date, writable: true, configurable: true });
}

module.exports = { replaceDate };
