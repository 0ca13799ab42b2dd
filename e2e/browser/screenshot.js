// Regenerates docs/ui.png from the payments example. With `--all DIR`, it captures every view into DIR instead.

import { resolve } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';

import { chromium } from '@playwright/test';

import { follow, search, section } from './navigation.js';
import { launchOptions } from './playwright.config.js';
import { FRAUD, Session } from './session.js';

const README_IMAGE = fileURLToPath(new URL('../../docs/ui.png', import.meta.url));
/** Long enough to fill the plots. */
const TRAFFIC_MS = 34_000;
const HEIGHT = 860;
/** The last one is the default. */
const VARIANTS = /** @type {const} */ ([['narrow', 'light', 390], ['dark', 'dark', 1240], ['light', 'light', 1240]]);

const { all } = parseArgs({ options: { all: { type: 'string' } } }).values;
const browser = await chromium.launch(launchOptions);
const page = await browser.newPage({ viewport: { width: 1240, height: HEIGHT }, deviceScaleFactor: all ? 1 : 2 });

/** @param {string} view */
async function capture(view) {
  if (!all) return;
  for (const [variant, colorScheme, width] of VARIANTS) {
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize({ width, height: HEIGHT });
    await page.screenshot({ path: resolve(all, `${view}-${variant}.png`), fullPage: true });
  }
}

/** @param {Session} session */
async function capturePayments(session) {
  const url = await session.startPayments();
  // In Raft a learner never leads, so a leader named learner-0 would mislead. This write needs another leader.
  await session.whileSuspended(/^learner-/, () => session.pay('first', FRAUD));
  await page.goto(url);
  await capture('engines');
  await follow(page, 'payments');
  for (let number = 0, end = Date.now() + TRAFFIC_MS; Date.now() < end; number++) {
    await session.pay(`payment-${number}`, { card: 'bob', amount: 10 + (number % 90), distanceKm: 3, online: false });
    await sleep(60 + 50 * Math.sin(number / 30));
  }
  if (!all) {
    // The footer names the temporary directory.
    const height = (await page.getByText(/^Source: /).boundingBox())?.y ?? HEIGHT;
    await page.screenshot({ path: README_IMAGE, fullPage: true, clip: { x: 0, y: 0, width: 1240, height } });
    return;
  }
  await capture('engine');
  await session.pay('order-4711', FRAUD);
  await follow(page, 'Commands');
  await capture('commands');
  await search(page, 'order-4711');
  await section(page, 'Event for pay').getByText('sent', { exact: true }).waitFor();
  await capture('command');
  await search(page, 'unknown');
  await capture('command-missing');
  await follow(page, 'Divergence');
  await capture('divergence-empty');
  await page.goto(await session.startExportPage());
  await follow(page, 'payments');
  await capture('export');
}

/** @param {Session} session */
async function captureProblems(session) {
  const url = await session.startApplication();
  await page.goto(url);
  await follow(page, 'Commands');
  await capture('commands-empty');
  await session.post('/ask', '{"question": "Is this payment genuine?"}', { 'idempotency-key': 'question' });
  await search(page, 'question');
  await capture('command-stream');

  await follow(page, 'Overview');
  const lane = page.getByRole('group', { name: session.killAgent() });
  for (let amount = 40; amount < 80; amount++) await session.post('/pay', String(amount));
  await lane.getByText(/\d{2} behind/).waitFor();
  await capture('engine-behind');
  session.release();
  await lane.getByText('Ready', { exact: true }).waitFor();

  await session.post('/quote', '{"card": "ann"}');
  await page.goto(session.backtest());
  await capture('backtest');
  await page.goto(url);
  await page.getByText('Compare the responses').waitFor();
  await capture('engines-failing');
  await follow(page, 'Compare the responses');
  await capture('divergence');
  await page.context().setOffline(true);
  await page.getByRole('alert').waitFor();
  await capture('disconnected');
}

try {
  for (const scene of all ? [capturePayments, captureProblems] : [capturePayments]) {
    const session = new Session();
    await scene(session).finally(() => session.stop());
  }
} finally {
  await browser.close();
}
