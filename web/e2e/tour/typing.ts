import type { Locator, Page } from 'playwright-core';

const LAYER = '[aria-modal="true"]';
const TEXT_FIELD =
  ':is(textarea, input:is(:not([type]), [type=text], [type=search], [type=email], [type=password], [type=url]))' +
  ':not([readonly], :disabled, [data-typed], .xterm *):visible';
/**
 * The labels of secrets that are not in a password field. The address of a channel often contains its token, and a password can be typed
 * as the user's name.
 */
const SECRET = /^(Private key.*|Address|New address|Code|E-mail or user name)$/;
/** The labels of fields whose text is meant to be lost: confirmations and searches. */
const TRANSIENT = / to confirm$|^(Fingerprint|Search|Filter)/;

const storedInBrowser = (page: Page) =>
  page.evaluate(() => JSON.stringify([location.href, { ...sessionStorage }, { ...localStorage }]));

const describe = (field: Locator) =>
  field.evaluate((input: HTMLInputElement) => ({
    label: (input.labels?.[0]?.innerText ?? input.ariaLabel ?? input.placeholder).replace(
      /\s*\*$/,
      '',
    ),
    isPassword: input.type === 'password',
    // The text of a list's field only searches the list.
    isList: input.role === 'combobox' || input.ariaHasPopup === 'listbox',
    isInForm: input.closest('.mantine-Modal-content:not(.mantine-Spotlight-content)') !== null,
  }));

async function typeInto(page: Page, field: Locator): Promise<string[]> {
  const { label, isPassword, isList, isInForm } = await describe(field);
  await field.fill('14');
  await field.press('End');
  await field.press('ArrowLeft');
  const before = await storedInBrowser(page);
  await page.keyboard.type('23', { delay: 30 });
  const text = await field.inputValue();
  const isStored = (await storedInBrowser(page)) !== before;
  const isSecret = isPassword || SECRET.test(label);
  const mustSurvive = isInForm && !isSecret && !isList && !TRANSIENT.test(label);
  return [
    text !== '1234' && `typing 23 into the middle of 14 gives ${text}`,
    isSecret && isStored && 'the secret is stored in the browser',
    mustSurvive && !isStored && 'a reload loses the text',
  ].flatMap((fault) => (fault ? [`field "${label}": ${fault}`] : []));
}

/**
 * Types into the middle of every text field of the open dialog, or else of the page, key by key. Returns what went wrong, and whether
 * there was a field.
 */
export async function typeIntoFields(page: Page): Promise<{ faults: string[]; hasTyped: boolean }> {
  const isDialog = (await page.locator(LAYER).count()) > 0;
  const scope = isDialog ? page.locator(LAYER).last() : page.locator('body');
  if (isDialog)
    await scope.evaluate((dialog) =>
      dialog.querySelectorAll('details').forEach((details) => details.setAttribute('open', '')),
    );
  const faults: string[] = [];
  let typed = 0;
  // A text can make further fields appear, so the next one is looked for each time.
  for (; (await scope.locator(TEXT_FIELD).count()) > 0; typed++) {
    await scope
      .locator(TEXT_FIELD)
      .first()
      .evaluate((input, n) => input.setAttribute('data-typed', String(n)), typed);
    const field = scope.locator(`[data-typed="${typed}"]`);
    const original = await field.inputValue();
    faults.push(...(await typeInto(page, field)));
    // A filter would hide the fields below it.
    if (!isDialog) await field.fill(original);
    await field.blur();
  }
  await scope.evaluate((root) =>
    root.querySelectorAll('[data-typed]').forEach((input) => input.removeAttribute('data-typed')),
  );
  return { faults, hasTyped: typed > 0 };
}
