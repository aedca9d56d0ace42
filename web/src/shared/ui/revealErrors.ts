const ERRORS = '.mantine-InputWrapper-error, [role="alert"]';

/**
 * Scrolls a dialog to its first error after it was submitted, until the returned function is called. Typing ends this, so that the
 * field in use stays in view.
 */
export function revealErrors(footer: HTMLElement | null): (() => void) | undefined {
  const dialog = footer?.closest('.mantine-Modal-content');
  if (!footer || !dialog) return undefined;
  let isSubmitted = false;
  let revealed: Element | undefined;
  const reveal = () => {
    const error = [...dialog.querySelectorAll(ERRORS)].find((one) => !footer.contains(one) && one.textContent);
    if (!isSubmitted || !error || error === revealed) return;
    revealed = error;
    const field = error.closest('.mantine-InputWrapper-root') ?? error;
    const top = (dialog.querySelector('.mantine-Modal-header') ?? dialog).getBoundingClientRect();
    const box = field.getBoundingClientRect();
    if (box.top < top.bottom || box.bottom > footer.getBoundingClientRect().top) field.scrollIntoView({ block: 'center' });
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
