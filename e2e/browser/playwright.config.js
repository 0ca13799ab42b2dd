import { defineConfig } from '@playwright/test';

export const launchOptions = {
  executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
  // Chromium's own services must not use the network either.
  args: ['--no-proxy-server', '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
};

export default defineConfig({
  workers: 1,
  forbidOnly: true,
  reporter: 'list',
  timeout: 300_000,
  globalTimeout: 840_000,
  expect: { timeout: 90_000 },
  use: { launchOptions, actionTimeout: 90_000 },
});
