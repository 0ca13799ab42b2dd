// Shortens the hook's grace period. It must load before the hook, which keeps its own reference to `setTimeout`.
'use strict';

const timers = require('node:timers');

const GRACE_PERIOD_MS = 10_000;

const { setTimeout } = timers;
timers.setTimeout = (callback, delay, ...args) => setTimeout(callback, delay === GRACE_PERIOD_MS ? 1 : delay, ...args);
