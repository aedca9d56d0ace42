import type { Locator, Page } from 'playwright-core';
import { expect } from 'vitest';
import { until } from '../wait';

/** The clusters of a project, and one of them: by role and name, as people find things. */
export class Clusters {
  readonly page: Page;
  readonly project: string;

  constructor(page: Page, project = 'default') {
    this.page = page;
    this.project = project;
  }

  async list() {
    await this.page.goto(`/p/${this.project}/clusters`);
    await this.page.getByRole('heading', { level: 1, name: 'Clusters' }).waitFor();
  }

  /** Goes to the list, and opens its checklist for production. */
  async checklist(): Promise<Locator> {
    await this.list();
    const card = this.page.getByRole('region', { name: 'Production readiness' });
    const toggle = card.getByRole('button', { name: /^(Show|Hide) findings/ });
    if ((await toggle.getAttribute('aria-expanded')) === 'false') await toggle.click();
    await card.getByRole('listitem').first().waitFor();
    return card;
  }

  row(name: string): Locator {
    return this.page.getByRole('row', { name: new RegExp(name) });
  }

  async open(name: string, tab = '') {
    await this.page.goto(`/p/${this.project}/clusters/${name}${tab && `/${tab}`}`);
    await this.page.getByRole('heading', { level: 1, name: new RegExp(name) }).waitFor();
  }

  /** The head's badge. */
  status(word: string): Locator {
    return this.page.getByRole('heading', { level: 1 }).getByRole('status', { name: word });
  }

  /** Until nothing is done to it any more. Results stay until they are read: they are closed, and one of a failure is a failure. */
  async idle() {
    const bars = this.page.getByRole('region', { name: /^Operation:/ });
    await until(async () => {
      const result = bars.filter({ has: this.page.getByRole('button', { name: 'Close' }) }).first();
      if (await result.count()) {
        expect(await result.getAttribute('data-tone'), await result.innerText()).not.toBe('bad');
        await result
          .getByRole('button', { name: 'Close' })
          .click({ timeout: 2000 })
          .catch(() => undefined);
      }
      return (await bars.count()) === 0 && !(await this.isWorkedOn());
    });
  }

  /** By the server's word: the page hears of an operation a moment after it was asked for. */
  private async isWorkedOn(): Promise<boolean> {
    const [, project, cluster] = /\/p\/([^/]+)\/clusters\/([^/?]+)/.exec(this.page.url()) ?? [];
    if (!cluster) return false;
    return this.page.evaluate(async (path) => {
      const { items } = (await (await fetch(path)).json()) as { items: { status: string }[] };
      return items.some((operation) => operation.status !== 'stuck');
    }, `/api/v1/operations?active=true&project=${project}&cluster=${cluster}`);
  }
}

/** A dialog that asks before it acts: an alert where something is lost. */
export class Asking {
  readonly dialog: Locator;

  constructor(page: Page, name: string | RegExp) {
    this.dialog = page.getByRole('alertdialog', { name }).or(page.getByRole('dialog', { name }));
  }

  async type(name: string) {
    await this.dialog.getByRole('textbox', { name: `Type ${name} to confirm` }).fill(name);
  }

  button(name: string | RegExp): Locator {
    return this.dialog.getByRole('button', { name, exact: typeof name === 'string' });
  }

  async confirm(name: string | RegExp) {
    await this.button(name).click();
    await this.dialog.waitFor({ state: 'detached' });
  }
}
