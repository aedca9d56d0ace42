const DIALOG = '.mantine-Modal-content';
const ERRORS = '.mantine-InputWrapper-error, [role="alert"]';
const FIELD = '.mantine-InputWrapper-root';
/** A long error counts as in view if this much of its beginning is. */
const READABLE_PX = 60;

const errorsAbove = (footer: HTMLElement): Element[] =>
  [...(footer.closest(DIALOG)?.querySelectorAll(ERRORS) ?? [])].filter(
    (error) => !footer.contains(error) && error.textContent,
  );

/** Whether the first `height` px of an element are visible between the dialog's header and its footer. */
function isInView(
  element: Element,
  footer: HTMLElement,
  height = Number.POSITIVE_INFINITY,
): boolean {
  if (element.closest('details:not([open])')) return false;
  const top =
    footer.closest(DIALOG)?.querySelector('.mantine-Modal-header')?.getBoundingClientRect()
      .bottom ?? 0;
  const box = element.getBoundingClientRect();
  return (
    box.top >= top - 1 &&
    Math.min(box.bottom, box.top + height) <= footer.getBoundingClientRect().top + 1
  );
}

/** The first error of a dialog, if none of its errors can be seen. */
export function hiddenError(footer: HTMLElement | null): Element | undefined {
  if (!footer) return undefined;
  const errors = errorsAbove(footer);
  return errors.some((error) => isInView(error, footer, READABLE_PX)) ? undefined : errors[0];
}

/** Returns the visible text of an error, preceded by the label of its field. */
export function errorText(error: Element): string {
  const label = error
    .closest(FIELD)
    ?.querySelector('.mantine-InputWrapper-label')
    ?.textContent?.replace(/\s*\*$/, '');
  const words = error.cloneNode(true) as Element;
  for (const part of words.querySelectorAll('.ms-visually-hidden, details, button')) part.remove();
  return label ? `${label}: ${words.textContent}` : (words.textContent ?? '');
}

export function showError(error: Element | undefined) {
  error?.closest('details')?.setAttribute('open', '');
  error?.scrollIntoView({ block: 'center' });
}

/**
 * Scrolls a dialog to its first error after it was submitted, until the returned function is called. Typing ends this, so that the
 * field in use stays in view.
 */
export function revealErrors(footer: HTMLElement | null): (() => void) | undefined {
  const dialog = footer?.closest(DIALOG);
  if (!footer || !dialog) return undefined;
  let isSubmitted = false;
  let revealed: Element | undefined;
  const reveal = () => {
    const [error] = errorsAbove(footer);
    if (!isSubmitted || !error || error === revealed) return;
    revealed = error;
    if (!isInView(error.closest(FIELD) ?? error, footer)) showError(error);
  };
  const submitted = () => {
    isSubmitted = true;
    revealed = undefined;
    requestAnimationFrame(reveal);
  };
  const typed = () => {
    isSubmitted = false;
  };
  const listening = new AbortController();
  const options = { signal: listening.signal };
  dialog.addEventListener('submit', submitted, options);
  dialog.addEventListener('input', typed, options);
  footer.querySelector('[data-actions]')?.addEventListener('click', submitted, options);
  const observer = new MutationObserver(reveal);
  observer.observe(dialog, { childList: true, subtree: true });
  return () => {
    listening.abort();
    observer.disconnect();
  };
}
