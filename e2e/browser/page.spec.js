import { test as base, expect } from '@playwright/test';

import { follow, search, section } from './navigation.js';
import { FRAUD, Session } from './session.js';

/** @import { Fixtures, PlaywrightTestArgs } from '@playwright/test' */

/** @type {Fixtures<{errors: string[], session: Session}, {}, PlaywrightTestArgs>} */
const fixtures = {
  // A violation of the Content-Security-Policy is a console error too.
  errors: async ({ page }, use) => {
    /** @type {string[]} */
    const errors = [];
    page.on('console', (message) => message.type() === 'error' && errors.push(message.text()));
    page.on('pageerror', (error) => errors.push(error.message));
    await use(errors);
  },
  session: async ({ page, errors }, use, info) => {
    const session = new Session();
    await use(session);
    await page.close();
    await session.stop();
    if (info.status !== 'passed' || errors.length > 0) console.log(session.output);
    expect(errors).toEqual([]);
  },
};
const test = base.extend(fixtures);

test('a payment leads from the list to its model scores and its webhook', async ({ page, session }) => {
  await page.goto(await session.startPayments());
  await follow(page, 'Commands');
  // A model that is still warming up misses its timeout.
  let attempt = 0;
  await expect.poll(async () => (await session.pay(`warm-up-${attempt++}`, FRAUD)).outcome).toBe('decline');
  const decision = await session.pay('order-4711', FRAUD);
  await page.getByRole('row', { name: /POST.*order-4711/ }).getByRole('link').click();

  await expect(section(page, 'Request')).toContainText('"amount": 900');
  await expect(section(page, 'Request')).not.toContainText(decision.id);
  await expect(section(page, 'Enrichment')).toContainText(decision.id);
  await expect(section(page, 'Enrichment')).toContainText(/\/input\/fraud\s*\d/);
  await expect(section(page, 'Enrichment')).toContainText(/\/input\/anomaly\s*-?\d/);
  await expect(section(page, 'Outcome in rules')).toContainText(/Agents agree.*likely fraud/s);
  await expect(section(page, 'Event for pay').getByText('sent', { exact: true })).toBeVisible();
  await section(page, 'Event for learn').getByRole('link').click();
  await expect(section(page, 'Outcome in learner')).toBeVisible();
  await section(page, 'Cause').getByRole('link').click();
  await expect(section(page, 'Enrichment')).toContainText(decision.id);
  // The learner's command has the same ID.
  await search(page, 'order-4711');
  await expect(section(page, 'Outcome in rules')).toBeVisible();

  await page.setViewportSize({ width: 375, height: 700 });
  for (const next of ['Overview', 'Commands', 'Engines']) {
    expect(await page.locator('html').evaluate((root) => root.scrollWidth), page.url()).toBeLessThanOrEqual(375);
    await follow(page, next);
  }
});

test('a killed agent falls behind and recovers', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await follow(page, 'Commands');
  await expect(page.getByRole('heading', { name: 'No commands' })).toBeVisible();
  await follow(page, 'Overview');
  await expect(section(page, 'Log').getByText('Ready', { exact: true })).toHaveCount(3);

  const lane = page.getByRole('group', { name: session.killAgent() });
  for (let number = 0; number < 60; number++) await session.post(`/items/${number}`, 'x');
  await expect(lane).toContainText(/\d{2} behind/);
  await expect(page.getByText('2 of 3', { exact: true })).toBeVisible();
  session.release();
  await expect(lane).toContainText(/Ready.*up to date/);
  await expect(section(page, 'Largest lag')).toContainText(/Peak \d{2}/);

  await follow(page, 'Commands');
  await follow(page, 'Older');
  await expect(page.getByRole('link', { name: 'POST /items/' }).first()).toHaveText('POST /items/9');
  await follow(page, 'Newer');
  await expect(page.getByRole('link', { name: 'POST /items/' }).last()).toHaveText('POST /items/10');
  await expect(page.getByRole('link', { name: 'POST /items/' }).first()).toHaveText('POST /items/59');
  await page.getByLabel('Path prefix').fill('/items/5');
  await page.keyboard.press('Enter');
  await expect(page.getByRole('link', { name: 'POST /items/' })).toHaveCount(11);
});

test('the differing field of a diverging application is marked', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await session.post('/pay', '80');
  for (const id of ['first-quote', 'second-quote']) await session.post('/quote', '{}', { 'idempotency-key': id });
  await follow(page, 'Compare the responses');
  await expect(section(page, 'First differing command')).toContainText('first-quote');
  await expect(page.getByRole('rowheader')).toHaveText(['field /quote/reference']);
  await expect(page.locator('mark')).toHaveText(Array(3).fill(/^"reference": \d+$/));
});

test('a difference at the end of a large response is found', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await session.post('/report', '{}');
  await follow(page, 'Compare the responses');
  await expect(page.getByRole('rowheader')).toHaveText(['field /reference']);
});

test('a differing state leads to its field and to the command before it', async ({ page, session }) => {
  await page.goto(await session.startApplication('--state-check=/state'));
  await session.post('/remember', '', { 'idempotency-key': 'cause' });
  await follow(page, 'Compare the responses');
  await expect(page.getByText('first in field /owner')).toBeVisible();
  await session.post('/pay', '1');
  await page.reload();
  await expect(section(page, 'Last command before the state differed')).toContainText('cause');
});

test('without a majority the page is red, says that writes have stopped, and recovers', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await session.whileSuspended(/-[12]$/, async () => {
    await expect(page.getByText('Writes have stopped')).toBeVisible();
    await expect(page.getByText('Failing', { exact: true })).toHaveClass(/bad/);
    await expect(page.getByRole('status')).toHaveText('Delayed');
    expect((await page.getByText('What to do').locator('..').allTextContents()).join()).not.toMatch(/pod|port 7|conditions/);
  });
  await expect(page.getByText('Healthy', { exact: true })).toBeVisible();
});

test('a running turn shows its words so far, and an aborted response is red', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await follow(page, 'Commands');
  session.hold();
  const turn = session.send('/slow/ask', 'slow');
  await follow(page, 'POST /slow/ask');
  const call = section(page, /^Recorded call/);
  await expect(call.getByRole('blockquote')).toHaveText('So far');
  await expect(call).toContainText('Still streaming');
  await call.getByText('Stream as received').click();
  session.release();
  await turn;
  await expect(call.getByRole('blockquote')).toHaveText('So far, so good.');
  await expect(call).toContainText('Complete');
  await expect(call.getByText('[DONE]')).toBeVisible();

  await session.send('/abort', 'aborted');
  await follow(page, 'Commands');
  await expect(page.getByText('200, aborted')).toHaveClass(/bad/);
  await follow(page, 'POST /abort');
  await expect(section(page, 'Outcome in app').getByText('200, aborted')).toHaveClass(/bad/);
});

test('a selection pauses the page visibly', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await session.post('/first', '');
  await follow(page, 'Commands');
  await page.getByRole('columnheader', { name: 'Request' }).selectText();
  await session.post('/second', '');
  await expect(page.getByText(/^Updated \d+ s ago/)).toBeVisible();
  await expect(page.getByRole('status')).toHaveText('Paused');
  await page.getByLabel('Path prefix').click();
  await expect(page.getByRole('link', { name: 'POST /second' })).toBeVisible();
  await expect(page.getByRole('status')).toHaveText('Live');
});

test('a search prefers the ID, a time range survives its URL, and long IDs and events are shown', async ({ page, session }) => {
  const longId = 'long-'.repeat(30);
  await page.goto(await session.startApplication());
  await session.post('/by-position', '', { 'idempotency-key': longId });
  await follow(page, 'Commands');
  const row = page.getByRole('row', { name: longId });
  const position = await row.getByRole('cell').first().innerText();
  const second = (await row.locator('time').innerText()).slice(0, 19).replace(' ', 'T');
  await session.post('/by-id', '', { 'idempotency-key': position });
  await search(page, position);
  await expect(page.getByRole('heading', { name: 'POST /by-id' })).toBeVisible();
  await follow(page, `position ${position}`);
  await expect(page.getByRole('heading', { name: 'POST /by-position' })).toBeVisible();

  await follow(page, 'Commands');
  await page.goto(`${page.url()}&since=${second}Z&until=${second}Z`);
  await page.getByRole('button', { name: 'Filter' }).click();
  await page.waitForURL(/path=/);
  await page.reload();
  for (const label of ['Since (UTC)', 'Until (UTC)']) {
    expect(Date.parse(await page.getByLabel(label).inputValue())).toBe(Date.parse(second));
  }
  await expect(row).toBeVisible();
  await follow(page, 'Events');
  await expect(page.getByRole('heading', { name: 'No subscriptions' })).toBeVisible();
});

test('markup and script stay text in the page, in an export and in a backtest', async ({ page, session }) => {
  const markup = '"></pre><script>console.error(1)</script><img src=x onerror=console.error(2)>';
  // The sidecar refuses a path with unencoded angle brackets.
  const path = `/"onfocus="console.error(3)"autofocus='&lt;b&gt;/${encodeURIComponent(markup)}`;
  const expectOnlyText = async () => {
    await expect(page.locator('body').locator('script, img, [onfocus], [onerror]')).toHaveCount(0);
    expect(await page.content()).not.toContain('hunter2');
  };
  const live = await session.startApplication();
  await session.post(path, `${markup}\x1b[2J`, { 'user-agent': markup, authorization: 'Bearer hunter2' });

  for (const url of [live, await session.startExportPage()]) {
    await page.goto(url);
    await follow(page, 'Commands');
    await page.getByLabel('Path prefix').fill(path);
    await page.keyboard.press('Enter');
    await page.waitForURL(/path=/);
    await expect(page.getByLabel('Path prefix')).toHaveValue(path);
    await expectOnlyText();
    await page.getByRole('link', { name: path.slice(0, 60) }).click();
    await expect(section(page, 'Request')).toContainText(path);
    await expect(section(page, 'Request').locator('pre')).toHaveText(`${markup}\\u{1b}[2J`);
    await page.getByText(/^Headers/).click();
    await expect(page.getByRole('row', { name: 'user-agent' })).toContainText(markup);
    await expectOnlyText();
  }

  await page.goto(session.backtest());
  await expect(page.locator('.sides pre')).toContainText([markup, markup]);
  await expectOnlyText();
});

test('a streamed answer is reassembled, and large and binary bodies get a note', async ({ page, session }) => {
  await page.goto(await session.startApplication());
  await session.post('/ask', '{}', { 'idempotency-key': 'question' });
  await session.post('/pay', 'x'.repeat(300_000), { 'idempotency-key': 'large' });
  await session.post('/pay', Buffer.from([0, 255, 254]), { 'idempotency-key': 'binary' });
  await follow(page, 'Commands');
  await search(page, 'question');
  await expect(section(page, /^Recorded call/).getByRole('blockquote')).toHaveText('The payment looks genuine.');
  await search(page, 'large');
  await expect(section(page, 'Request')).toContainText('Cut: the whole body has 293.0 KiB.');
  await search(page, 'binary');
  await expect(section(page, 'Request')).toContainText('Binary data');
});

test('a paused page notices a disconnection, and reconnects', async ({ page, context, session, errors }) => {
  await page.goto(await session.startApplication());
  await page.getByRole('button', { name: 'Pause' }).click();
  await context.setOffline(true);
  await expect(page.getByRole('alert')).toContainText('does not respond');
  await expect(page.getByText('Agents ready', { exact: true })).toBeVisible();
  await context.setOffline(false);
  await expect(page.getByRole('status')).toHaveText('Paused');
  await page.getByRole('button', { name: 'Resume' }).click();
  await expect(page.getByRole('status')).toHaveText('Live');
  await expect(page.getByRole('alert')).toBeHidden();
  // Chromium itself logs each failed request.
  for (const error of errors.splice(0)) expect(error).toContain('ERR_INTERNET_DISCONNECTED');
});
