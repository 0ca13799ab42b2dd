// Makes the wall clock show the command's time.
'use strict';

const { patch } = require('./patch.cjs');
const { currentContext } = require('./tracking.cjs');

function hookClock() {
  hookDate();
  hookDateTimeFormat();
  if ('Temporal' in globalThis) hookTemporal(Reflect.get(globalThis, 'Temporal'));
}

function hookDate() {
  patch(Date, 'now', (realNow) => () => currentContext()?.now() ?? realNow());
  // The replacement shares the original's prototype, so dates from Node.js itself remain instances of it.
  patch(globalThis, 'Date', (RealDate) => function Date(...args) {
    const context = args.length === 0 || new.target === undefined ? currentContext() : undefined;
    if (new.target === undefined) return context === undefined ? RealDate() : new RealDate(context.now()).toString();
    if (new.target !== Date) return Reflect.construct(RealDate, context === undefined ? args : [context.now()], new.target);
    return context === undefined ? new RealDate(...args) : new RealDate(context.now());
  });
  Date.prototype.constructor = Date;
}

function hookDateTimeFormat() {
  const { prototype } = Intl.DateTimeFormat;
  patch(prototype, 'formatToParts', (formatToParts) => function (date) {
    return formatToParts.call(this, orCommandTime(date));
  });

  // `format` is a getter that returns the same bound function each time.
  const realGetter = /** @type {() => Function} */ (Object.getOwnPropertyDescriptor(prototype, 'format')?.get);
  /** @type {WeakMap<Function, Function>} */
  const wrappers = new WeakMap();
  Object.defineProperty(prototype, 'format', {
    get() {
      const format = realGetter.call(this);
      if (!wrappers.has(format)) wrappers.set(format, (/** @type {unknown} */ date) => format(orCommandTime(date)));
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
      const context = currentContext();
      return context === undefined ? real(zone) : convert(Instant.fromEpochMilliseconds(context.now()), zone);
    });
  }
}

/** @param {unknown} date */
function orCommandTime(date) {
  return date === undefined ? currentContext()?.now() : date;
}

module.exports = { hookClock };
