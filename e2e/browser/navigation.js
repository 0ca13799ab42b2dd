// Moves through the page as a user would.

/** @import { Page } from '@playwright/test' */

/**
 * @param {Page} page
 * @param {string} name
 */
export async function follow(page, name) {
  await page.getByRole('link', { name, exact: true }).first().click();
  await page.waitForLoadState();
}

/**
 * Opens a command with the keyboard alone.
 * @param {Page} page
 * @param {string} id
 */
export async function search(page, id) {
  await page.waitForLoadState();
  await page.keyboard.press('/');
  await page.keyboard.type(id);
  await page.keyboard.press('Enter');
  await page.waitForURL((url) => url.searchParams.get('search') === id);
}

/**
 * @param {Page} page
 * @param {string | RegExp} name
 */
export function section(page, name) {
  return page.getByRole('region', { name, exact: true });
}
