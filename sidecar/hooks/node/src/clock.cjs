// Makes the wall clock show the time of the command or the read.
'use strict';

const { replaceDate } = require('./date.cjs');
const { patch } = require('./patch.cjs');
const { wallTime } = require('./tracers.cjs');

function hookClock() {
  replaceDate(wallTime);
  hookDateTimeFormat();
  if ('Temporal' in globalThis) hookTemporal(Reflect.get(globalThis, 'Temporal'));
}

function hookDateTimeFormat() {
  const { prototype } = Intl.DateTimeFormat;
  patch(prototype, 'formatToParts', (formatToParts) => function (date) {
    return formatToParts.call(this, orWallTime(date));
  });

  // `format` is a getter that returns the same bound function each time.
  const realGetter = /** @type {() => Function} */ (Object.getOwnPropertyDescriptor(prototype, 'format')?.get);
  /** @type {WeakMap<Function, Function>} */
  const wrappers = new WeakMap();
  Object.defineProperty(prototype, 'format', {
    get() {
      const format = realGetter.call(this);
      if (!wrappers.has(format)) wrappers.set(format, (/** @type {unknown} */ date) => format(orWallTime(date)));
      return wrappers.get(format);
    },
  });
}

/** @param {any} Temporal */
function hookTemporal({ Instant, Now }) {
  /** @type {(instant: any, zone: unknown) => any} */
  const zoned = (instant, zone = Now.timeZoneId()) => instant.toZonedDateTimeISO(zone);
  /** @type {Record<string, typeof zoned>} */
  const conversions = {
    instant: (instant) => instant,
    zonedDateTimeISO: zoned,
    plainDateTimeISO: (instant, zone) => zoned(instant, zone).toPlainDateTime(),
    plainDateISO: (instant, zone) => zoned(instant, zone).toPlainDate(),
    plainTimeISO: (instant, zone) => zoned(instant, zone).toPlainTime(),
  };
  for (const [name, convert] of Object.entries(conversions)) {
    patch(Now, name, (real) => (zone) => {
      const time = wallTime();
      return time === undefined ? real(zone) : convert(Instant.fromEpochMilliseconds(time), zone);
    });
  }
}

/** @param {unknown} date */
function orWallTime(date) {
  return date === undefined ? wallTime() : date;
}

module.exports = { hookClock };
