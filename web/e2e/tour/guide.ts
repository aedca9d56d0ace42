import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { quiet, SHOTS } from '../world';

/** The name of a button, menu item or radio button to click, or anything else to do. */
export type Step = string | RegExp | ((page: Page) => Promise<unknown>);

/** A path without a leading slash is below the project. */
export type Stop = [name: string, path: string, ...steps: Step[]];

const WIDE = { width: 1440, height: 900 };
export const PHONE = { width: 390, height: 844 };
const LAYER = '[aria-modal="true"]';

export const fill =
  (label: string | RegExp, text: string): Step =>
  (page) =>
    page.getByLabel(label, { exact: true }).last().fill(text);
export const press =
  (keys: string): Step =>
  (page) =>
    page.keyboard.press(keys);
export const see =
  (text: string | RegExp): Step =>
  (page) =>
    page.getByText(text).first().waitFor();
export const select =
  (label: string, value: string): Step =>
  (page) =>
    page.locator(LAYER).getByLabel(label, { exact: true }).selectOption(value);
export const advanced = (page: Page) => page.getByText('Advanced', { exact: true }).click();
/** The keys of the project stay open from one stop to the next, so a click could close them. */
export const projectKeys = (page: Page) =>
  page
    .getByText(/^Keys of the project/)
    .evaluate((summary) => summary.closest('details')?.setAttribute('open', ''));
export const menu = (of: string): RegExp => new RegExp(`^More actions for ${of}$`);

/** Chooses the first option of a list that is not a native one. */
export const chooseFirst =
  (label: string): Step =>
  async (page) => {
    await page.locator(LAYER).getByLabel(label, { exact: true }).first().click();
    await page.getByRole('listbox', { name: label }).getByRole('option').first().click();
  };

async function click(page: Page, name: string | RegExp) {
  const layers = page.locator(`${LAYER}, [role="menu"]`);
  const scope = (await layers.count()) > 0 ? layers.last() : page;
  const by = (role: 'button' | 'menuitem' | 'radio' | 'checkbox') =>
    scope.getByRole(role, { name, exact: true });
  await by('button').or(by('menuitem')).or(by('radio')).or(by('checkbox')).first().click();
}

/** Loading the dashboard takes longer than a stop, so the router changes the page wherever it can. */
export const go = (path: string) => async (page: Page) => {
  const address = path.startsWith('/') ? path : `/p/default/${path}`;
  await page.evaluate(
    (to) => location.pathname + location.search === to || history.pushState(history.state, '', to),
    address,
  );
  await quiet(page);
};

export async function visit(page: Page, [, path, ...steps]: Stop) {
  await page.setViewportSize(WIDE);
  await go(path)(page);
  for (const step of steps) {
    await (typeof step === 'function' ? step(page) : click(page, step));
    await page.waitForTimeout(100);
  }
}

/** Closes what a stop has opened. Returns false if the page cannot be used for the next stop. */
export async function leave(page: Page): Promise<boolean> {
  await page.keyboard.press('Escape');
  const closed = page.locator(LAYER).first().waitFor({ state: 'detached', timeout: 5000 });
  return closed.then(() => true).catch(() => false);
}

/** Takes a picture at each width, and returns what is wrong in them. */
export async function inspect(page: Page, name: string, isDialog: boolean): Promise<string[]> {
  const faults: string[] = [];
  for (const size of [WIDE, PHONE]) {
    await page.setViewportSize(size);
    const found = await picture(page, join('tour', `${name}-${size.width}`), isDialog);
    faults.push(...found.map((fault) => `${size.width} px: ${fault}`));
  }
  return faults;
}

/** Takes one picture at the present width, and returns what is wrong in it. */
export async function picture(page: Page, name: string, isDialog: boolean): Promise<string[]> {
  await quiet(page);
  await page.screenshot({ path: join(SHOTS, `${name}.png`) });
  return page.evaluate(faultsOf, isDialog ? LAYER : 'html');
}

/** This function runs in the browser. */
function faultsOf(selector: string): string[] {
  const root = [...document.querySelectorAll<HTMLElement>(selector)].at(-1);
  if (!root) return ['no dialog is open'];
  const faults = root.scrollWidth > root.clientWidth ? ['it scrolls sideways'] : [];
  if ((root.querySelector('h1')?.offsetHeight ?? 0) > 100) faults.push('the title is squeezed');
  const typed = [...root.querySelectorAll('label')].find((label) =>
    label.innerText.endsWith('to confirm'),
  );
  const confirmation = root.matches('.mantine-Modal-content')
    ? [typed, typed?.control, [...root.querySelectorAll('[type="submit"]')].at(-1)]
    : [];
  for (const element of confirmation) {
    const box = element?.getBoundingClientRect();
    if (box && !element?.contains(document.elementFromPoint(box.x + box.width / 2, box.bottom - 2)))
      faults.push('the confirmation is hidden');
  }
  // Code is there to be copied, and may hold IDs and flags.
  const texts = document.createTreeWalker(root, NodeFilter.SHOW_TEXT);
  while (texts.nextNode()) {
    const { parentElement: parent, textContent: text } = texts.currentNode;
    const isProse =
      parent?.checkVisibility() &&
      !parent.closest('code, pre, textarea, [role="log"], .ms-visually-hidden');
    if (
      isProse &&
      /\b[a-z]{2,4}_[0-9a-z]{26}\b| --[a-z]|`|“mainstay |^Something went wrong/.test(text ?? '')
    )
      faults.push(`it shows "${text}"`);
  }
  return faults;
}
